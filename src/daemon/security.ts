import type { Clock } from '../base/clock.ts';
import { EventThrottle } from '../base/observer.ts';
import type { NodeConfig } from '../config/config.ts';
import type { TlsFiles } from '../config/tls.ts';
import { bareHostOf } from '../model/address.ts';
import { ActiveAlarms } from '../model/alarms.ts';
import type { AuditEvent } from '../rpc/auth/audit.ts';
import { Authenticator, type TokenLookup } from '../rpc/auth/authenticator.ts';
import { CallerCertificates } from '../rpc/auth/caller-certificates.ts';
import { ANNOUNCED_COUNT_MAX, isExpiring } from '../rpc/auth/expiry.ts';
import type { ExpiringCertificates, TokenSummary } from '../rpc/gen/seqsvr/v1/admin.ts';
import type { ServerSecurity } from '../rpc/server/server.ts';
import { nodeTransport, type Transport } from '../rpc/transport.ts';
import { eventLogger } from '../telemetry/log.ts';
import { CertificateLog, type KnownCertificate } from './certificate-log.ts';
import type { ProcessContext, Running } from './process.ts';
import { earliestExpiryMs, type WatchedFiles, watchTlsFiles } from './tls-files.ts';
import { summarizeTokens, watchTokenFile } from './token-file.ts';

export interface PortSecurity extends ServerSecurity {
  /** Whether any of the node's own certificates has expired, which fails its readiness. */
  readonly hasExpired: () => boolean;
}

/** The transports and credentials of a node. */
export interface NodeSecurity {
  /** The transport for the service port and for all outgoing calls except those to peers. */
  readonly transport: Transport;
  /** The transport between stores. */
  readonly peerTransport: Transport;
  /** The security settings of the HTTP ports. `undefined` if TLS is disabled. */
  readonly callers: PortSecurity | undefined;
  /**
   * Returns the seconds until each certificate expires. 'listen' and 'peerListen' are the node's own certificates;
   * 'listen_roots' and 'peerListen_roots' are the CAs that it trusts; 'caller:ROLE/NAME' is a recent caller's.
   */
  readonly certificatesLeft: () => Readonly<Record<string, number>>;
  /** The part of a status that names the certificates which expire soon. */
  readonly expiryStatus: () => { readonly expiring?: ExpiringCertificates };
  /** Summarizes the tokens that the node accepts now. Returns `undefined` if TLS is disabled. */
  readonly tokenSummary: () => TokenSummary | undefined;
  /** The alarms of the process. CERTIFICATE and TOKENS are kept up to date here. */
  readonly alarms: ActiveAlarms;
  /** Reports that a client sent a password. A node without tokens warns of the first. */
  readonly onPassword: () => void;
  /** Stops watching the certificate and token files. */
  readonly close: () => void;
}

/** Loads a node's TLS files and watches them until closed. Throws INVALID_ARGUMENT if one is unreadable or invalid. */
export function nodeSecurity(
  config: NodeConfig,
  { clock, log: nodeLog, localRoutes }: Pick<ProcessContext, 'clock' | 'log' | 'localRoutes'>,
): NodeSecurity {
  const { tls } = config;
  const alarms = new ActiveAlarms();
  const log = nodeLog.component('security');
  const audit = eventLogger<AuditEvent>(nodeLog.component('audit'));
  const blocks = new EventThrottle({ clock });
  const onBlocked = (address: string): void =>
    blocks.emit((leftOutCount) => log.write('warn', 'addressBlocked', { address, leftOutCount }));
  const floods = new EventThrottle({ clock });
  const onResetFlood = (address: string): void =>
    floods.emit((leftOutCount) => log.write('warn', 'resetFlood', { address, leftOutCount }));
  let isPasswordWarningDue = tls?.tokens === undefined;
  const onPassword = (): void => {
    const advice = 'a client sent a password, but it protects nothing: only a node with TLS and a token file checks it';
    if (isPasswordWarningDue) nodeLog.write('warn', 'passwordIgnored', { advice });
    isPasswordWarningDue = false;
  };
  if (tls === undefined) {
    const plain = nodeTransport({ localRoutes, audit, onBlocked, onResetFlood, onPassword });
    return {
      transport: plain,
      peerTransport: plain,
      callers: undefined,
      alarms,
      onPassword,
      certificatesLeft: () => ({}),
      expiryStatus: () => ({}),
      tokenSummary: () => undefined,
      close: () => undefined,
    };
  }
  const closers: (() => void)[] = [];
  const certificates = new Map<'listen' | 'peerListen', WatchedFiles>();
  const presented = new CallerCertificates(clock);
  const certificateLog = new CertificateLog(clock, log);
  /** By the file of each certificate. */
  const troubles = new Map<string, string>();
  const tokens =
    tls.tokens === undefined ? undefined : track(watchTokenFile(tls.tokens, { clock, log, onChecked: noteTokens }));
  const tokenSummary = tokens?.summary ?? ((): TokenSummary => summarizeTokens([]));
  const callers = securityOf('listen', tls, tokens?.lookup);
  const transport = transportOf(callers);
  const peers = tls.peer === undefined ? undefined : securityOf('peerListen', tls.peer, undefined);
  // Streams between stores last for a day, and would hide a certificate that the others do not trust yet.
  const peerTransport = peers === undefined ? transport : transportOf({ ...peers, closesOnRenewal: true });
  const certificatesLeft = (): Readonly<Record<string, number>> => ({
    ...Object.fromEntries([...certificates].flatMap(([port, watched]) => secondsLeft(port, watched, clock))),
    ...presented.secondsLeft,
  });
  certificateLog.announce(expiring());
  const close = (): void => closers.forEach((closer) => closer());
  return { transport, callers, peerTransport, certificatesLeft, expiryStatus, tokenSummary, alarms, onPassword, close };

  /** The node's own come first, so that many callers cannot hide them. */
  function expiring(): KnownCertificate[] {
    const own = [...certificates.values()].flatMap(({ lifetimes }) => Object.values(lifetimes()).flat());
    const { recent } = presented;
    const isUsed = ({ holder, toMs, isSpare }: KnownCertificate): boolean =>
      !isSpare || recent.some(({ issuers }) => issuers?.some((ca) => ca.holder === holder && ca.toMs === toMs));
    return [...own.filter(isUsed), ...recent].filter((each) => isExpiring(each, clock.wallMs()));
  }

  function expiryStatus(): ReturnType<NodeSecurity['expiryStatus']> {
    const all = expiring().map(({ holder, toMs, openCount }) => ({
      holder,
      isDisconnected: openCount === 0,
      endUnixMs: BigInt(Math.max(0, toMs)),
    }));
    return all.length === 0 ? {} : { expiring: { certificates: all.slice(0, ANNOUNCED_COUNT_MAX) } };
  }

  function track<Watcher extends { readonly close: () => void }>(watcher: Watcher): Watcher {
    closers.push(watcher.close);
    return watcher;
  }

  function noteTokens(refusal: string | undefined): void {
    if (refusal === undefined) alarms.disarm('TOKENS');
    else alarms.raise('TOKENS', `${refusal}; only the tokens on valid lines work`, clock.wallMs());
  }

  function noteTrouble(file: string, trouble: string | undefined): void {
    if (trouble === undefined) troubles.delete(file);
    else troubles.set(file, `${file}: ${trouble}`);
    if (troubles.size === 0) alarms.disarm('CERTIFICATE');
    else alarms.raise('CERTIFICATE', [...troubles.values()].join('; '), clock.wallMs());
  }

  function securityOf(port: 'listen' | 'peerListen', files: TlsFiles, lookup: TokenLookup | undefined): PortSecurity {
    const onChecked = (trouble: string | undefined): void => {
      noteTrouble(files.cert, trouble);
      certificateLog.announce(expiring());
    };
    const watched = track(watchTlsFiles(files, { clock, log, host: dialedHostOf(config, port), onChecked }));
    certificates.set(port, watched);
    return {
      identity: watched.identity,
      hasExpired: () => [...certificates.values()].some((certificate) => certificate.hasExpired()),
      // With a token file, a caller may present a token instead of a certificate.
      isCertificateRequired: lookup === undefined,
      authenticator: new Authenticator(lookup),
      onVerified: (lifetime) => presented.open(lifetime),
      onRefused: (reason, lifetime) => {
        log.write('debug', 'handshakeRefused', { port, reason });
        if (lifetime !== undefined) certificateLog.reject(lifetime, reason);
      },
    };
  }

  function transportOf(security: ServerSecurity): Transport {
    const dial = { identity: security.identity };
    return nodeTransport({ dial, serve: security, localRoutes, audit, onBlocked, onResetFlood, onPassword });
  }
}

/** No other node dials a gateway. */
function dialedHostOf(config: NodeConfig, port: 'listen' | 'peerListen'): string | undefined {
  if (config.role === 'gateway') return undefined;
  if (config.role === 'alloc') return bareHostOf(config.advertise ?? config.listen);
  return bareHostOf(port === 'listen' ? config.advertise : config.peerAdvertise);
}

/** Starts a node, and closes `security` when the node stops or fails to start. */
export async function withSecurity(security: NodeSecurity, start: () => Promise<Running>): Promise<Running> {
  try {
    const running = await start();
    return {
      ...running,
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

function secondsLeft(port: string, { lifetimes }: WatchedFiles, clock: Clock): [string, number][] {
  const leftOf = (part: 'cert' | 'ca'): number => (earliestExpiryMs(lifetimes()[part]) - clock.wallMs()) / 1_000;
  return [
    [port, leftOf('cert')],
    [`${port}_roots`, leftOf('ca')],
  ];
}
