import type { CertificateFiles } from '../../harness/cluster/init-certificates.ts';
import { cpuMicrosOf, familyOf } from '../../harness/processes/process-figures.ts';

/** `exchange` is a raw stream of our own protocol. The echoes are `http2` and `socket`. */
export type Protocol = 'seqsvr' | 'exchange' | 'redis' | 'redis-wait' | 'http' | 'http2' | 'socket';

/** What a client needs in order to connect. */
export interface Target {
  readonly protocol: Protocol;
  /** `host:port`, on loopback. */
  readonly addresses: readonly string[];
  readonly tls?: { readonly caFile: string; readonly token: string };
  /** Node clients present it for mutual TLS, instead of the token in `tls`. */
  readonly certificate?: CertificateFiles | undefined;
}

/** One way into a system, with the processes that work for its calls. */
export interface Server extends Target {
  readonly pids: readonly number[];
  /** It is one of `pids`. */
  readonly gatewayPid?: number;
  /** Counts the frames that the AllocSvrs have received. */
  readonly frameCount?: () => Promise<number>;
}

/** Returns the CPU time of these processes and their children, in µs. */
export function cpuMicrosOfAll(pids: readonly number[]): number {
  return cpuMicrosOf(pids.flatMap(familyOf));
}
