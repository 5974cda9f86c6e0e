import { cpuMicrosOf, familyOf, residentBytesOf } from './process-figures.js';

/** How the client machine reaches a system, and what one call to it is. */
export type Target =
  /** Nobody: what the client machine takes by itself. */
  | { readonly type: 'nobody' }
  /** Our own client; `frame` above 1: nextMany of so many uids a call. */
  | { readonly type: 'seqsvr'; readonly endpoints: readonly string[]; readonly frame: number }
  /** Our own client: `key(k).next()`, or `uid(u).write()` of a record that takes no time to store. */
  | { readonly type: 'keys' | 'write'; readonly endpoints: readonly string[] }
  /** A bare grpc-js client of the unary method Next; `route`: who tells the version of the routing table, nobody for the echo. */
  | { readonly type: 'unary'; readonly address: string; readonly route: string }
  /** Many of our own clients, which ask in turns for `frame` neighbouring uids. */
  | { readonly type: 'crowd'; readonly endpoints: readonly string[]; readonly clientCount: number; readonly frame: number }
  /** A bare Exchange stream to each of two AllocSvrs, with one call a frame. */
  | { readonly type: 'exchange'; readonly home: string; readonly away: string; readonly sectionSize: number }
  /** A bare socket to Redis or the C echo. `isBatched`: calls share frames as they do in our client. */
  | { readonly type: 'tcp'; readonly port: number; readonly isRedis: boolean; readonly isBatched: boolean }
  /** Frames of a fixed size to the C echo, each standing for `opsPerFrame` operations. */
  | { readonly type: 'echo-frames'; readonly port: number; readonly frameBytes: number; readonly opsPerFrame: number }
  | { readonly type: 'redis'; readonly port: number }
  | { readonly type: 'etcd'; readonly address: string }
  | { readonly type: 'postgres'; readonly port: number; readonly user: string };

export type TargetOf<Type extends Target['type']> = Extract<Target, { readonly type: Type }>;

/** One of those that are measured against each other. */
export interface RivalSystem {
  readonly name: string;
  readonly target: Target;
  /** Its processes; what they started belongs to it. */
  readonly pids: readonly number[];
  /** Its processes share their memory. */
  readonly isShared: boolean;
  /** Ends every process of it, by its own pid. */
  stop(): Promise<void>;
}

/** A port on loopback, and the processes that work for its requests. */
export interface Server {
  readonly port: number;
  readonly pids: readonly number[];
}

/** Time on a processor of all processes of a system, in us. */
export function cpuMicrosOfSystem({ pids }: Pick<RivalSystem, 'pids'>): number {
  return cpuMicrosOf(pids.flatMap(familyOf));
}

export function residentBytesOfSystem({ pids, isShared }: Pick<RivalSystem, 'pids' | 'isShared'>): number {
  return residentBytesOf(pids.flatMap(familyOf), { isShared });
}
