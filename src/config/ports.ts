const adminListen = {
  isOptional: true,
  description:
    'The HTTP listen address for metrics and probes. Without `tls`, callers are not authenticated. ' +
    'If omitted, there is no admin port and no metrics are collected.',
} as const;

/** The ports on which an AllocSvr or a gateway serves every counter in a protocol other than gRPC. */
export const GATEWAY_PORTS = {
  httpListen: {
    isOptional: true,
    description:
      'The listen address for HTTP/JSON. This port also serves the counters that other nodes own. ' +
      'With `tls` it accepts the same callers as `listen`. If omitted, there is no HTTP port.',
  },
  redisListen: {
    isOptional: true,
    description:
      'The listen address for the Redis protocol. This port also serves the counters that other nodes own. ' +
      'With `tls` it accepts the same callers as `listen`.',
  },
} as const;

/**
 * Every port of each role, by its config key. The schema, the check for TLS and the ports of workers follow from this
 * table.
 */
export const PORTS = {
  store: {
    listen: { isOptional: false, description: 'The listen address for AllocSvrs, clients and tools.' },
    peerListen: { isOptional: false, description: 'The listen address for the other stores.' },
    adminListen,
  },
  alloc: {
    listen: { isOptional: false, description: 'The listen address for clients.' },
    adminListen,
    ...GATEWAY_PORTS,
  },
  gateway: {
    listen: {
      isOptional: true,
      description:
        'The listen address for gRPC. A gateway needs at least one of `listen`, `httpListen` and `redisListen`.',
    },
    adminListen,
    ...GATEWAY_PORTS,
  },
} as const;

export type NodeRole = keyof typeof PORTS;
export const NODE_ROLES = Object.keys(PORTS) as NodeRole[];
export type PortKey<Role extends NodeRole> = keyof (typeof PORTS)[Role] & string;

/** The `host:port` of each port of a role. `undefined` if an optional port is disabled. */
export type ListenAddresses<Role extends NodeRole> = {
  readonly [Key in PortKey<Role>]: (typeof PORTS)[Role][Key] extends { readonly isOptional: true }
    ? string | undefined
    : string;
};

export function portKeysOf<Role extends NodeRole>(role: Role): PortKey<Role>[] {
  return Object.keys(PORTS[role]) as PortKey<Role>[];
}

/** Picks the listen addresses from `settings`, and passes each one that is set through `change`. */
export function listenAddressesOf<Role extends NodeRole>(
  role: Role,
  settings: Partial<ListenAddresses<Role>>,
  change = (address: string): string => address,
): ListenAddresses<Role> {
  const entries = portKeysOf(role).map((key) => [key, settings[key] === undefined ? undefined : change(settings[key])]);
  return Object.fromEntries(entries) as ListenAddresses<Role>;
}
