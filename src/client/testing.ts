/** The entry point `seqsvr/testing`. The server is built from parts of an AllocSvr, so it lives above `alloc`. */
export type { SetEntry, SetMap } from '../model/sets.ts';
export {
  type MemorySeqFault,
  type MemorySeqInjection,
  type MemorySeqMethod,
  MemorySeqServer,
  type MemorySeqServerOptions,
} from '../testing/server.ts';
