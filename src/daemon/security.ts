import type { Clock } from '../base/clock.js';
import { EventThrottle } from '../base/observer.js';
import type { TlsConfig, TlsFiles } from '../config/tls.js';
import type { AuditEvent } from '../rpc/auth/audit.js';
import { Authenticator, type TokenLookup } from '../rpc/auth/authenticator.js';
import type { TlsIdentity } from '../rpc/auth/tls.js';
import type { ServerSecurity } from '../rpc/server/server.js';
import { nodeTransport, type Transport } from '../rpc/transport.js';
import { eventLogger } from '../telemetry/log.js';
import type { NodeLog } from './log-lines.js';
import type { Running } from './process.js';
import { earliestExpiryMs, watchTlsFiles } from './tls-files.js';
import { watchTokenFile } from './token-file.js';

/** The transports and credentials of a node. */
export interface NodeSecurity {
  /** The transport for the service port and for all outgoing calls except those to peers. */
  readonly transport: Transport;
  /** The transport between stores. */
  readonly peerTransport: Transport;
  /** The security settings of the HTTP ports. `undefined` if TLS is disabled. */
  readonly callers: ServerSecurity | undefined;
  /**
   * Returns the seconds until each certificate expires. 'listen' and 'peerListen' are the node's own certificates;
   * 'listen_roots' and 'peerListen_roots' are the CAs that it trusts; 'caller:ROLE/NAME' is a recent caller's.
   */
  readonly certificatesLeft: () => Readonly<Record<string, number>>;
  /** Stops watching the certificate and token files. */
  readonly close: () => void;
}

/** Loads the files of `tls` and watches them until closed. Throws INVALID_ARGUMENT if one is unreadable or invalid. */
export function nodeSecurity(
  tls: TlsConfig | undefined,
  { clock, log: nodeLog }: { readonly clock: Clock; readonly log: NodeLog },
): NodeSecurity {
  const log = nodeLog.component('security');
  const audit = eventLogger<AuditEvent>(nodeLog.component('audit'));
  const blocks = new EventThrottle({ clock });
  const onBlocked = (address: string): void =>
    blocks.emit((leftOutCount) => log.write('warn', 'addressBlocked', { address, leftOutCount }));
  if (tls === undefined) {
    const plain = nodeTransport({ audit, onBlocked });
    return {
      transport: plain,
      peerTransport: plain,
      callers: undefined,
      certificatesLeft: () => ({}),
      close: () => undefined,
    };
  }
  const closers: (() => void)[] = [];
  const tokens = tls.tokens === undefined ? undefined : track(watchTokenFile(tls.tokens, { clock, log })).lookup;
  const callers = securityOf('listen', tls, tokens);
  const transport = transportOf(callers);
  const peers = tls.peer === undefined ? undefined : securityOf('peerListen', tls.peer, undefined);
  const peerTransport = peers === undefined ? transport : transportOf(peers);
  const certificatesLeft = (): Readonly<Record<string, number>> => ({
    ...secondsLeft('listen', callers.identity, clock),
    ...callers.authenticator.certificatesLeft(clock.wallMs()),
    ...(peers === undefined ? {} : secondsLeft('peerListen', peers.identity, clock)),
  });
  return { transport, callers, peerTransport, certificatesLeft, close: () => closers.forEach((close) => close()) };

  function track<Watcher extends { readonly close: () => void }>(watcher: Watcher): Watcher {
    closers.push(watcher.close);
    return watcher;
  }

  function securityOf(port: string, files: TlsFiles, lookup: TokenLookup | undefined): ServerSecurity {
    return {
      identity: track(watchTlsFiles(files, { clock, log })).identity,
      // With a token file, a caller may present a token instead of a certificate.
      isCertificateRequired: lookup === undefined,
      authenticator: new Authenticator(lookup),
      onRefused: (reason) => log.write('debug', 'handshakeRefused', { port, reason }),
    };
  }

  function transportOf(security: ServerSecurity): Transport {
    return nodeTransport({ dial: { identity: security.identity }, serve: security, audit, onBlocked });
  }
}

/** Starts a node, and closes `security` when the node stops or fails to start. */
export async function withSecurity(security: NodeSecurity, start: () => Promise<Running>): Promise<Running> {
  try {
    const running = await start();
    return {
      address: running.address,
      stop: async () => {
        try {
          await running.stop();
        } finally {
          security.close();
        }
      },
    };
  } catch (error) {
    security.close();
    throw error;
  }
}

function secondsLeft(
  port: string,
  { material: { ca, cert = '' } }: TlsIdentity,
  clock: Clock,
): Readonly<Record<string, number>> {
  const leftOf = (pem: string): number => (earliestExpiryMs(pem) - clock.wallMs()) / 1_000;
  return { [port]: leftOf(cert), [`${port}_roots`]: leftOf(ca) };
}
