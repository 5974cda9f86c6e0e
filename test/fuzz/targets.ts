import type { Target } from './target.ts';
import { adminServiceTarget } from './targets/admin-service.ts';
import { cli } from './targets/cli.ts';
import { assignments } from './targets/assignments.ts';
import { clientReplies } from './targets/client-replies.ts';
import { commands } from './targets/commands.ts';
import { config } from './targets/config.ts';
import { consoleServiceTarget } from './targets/console-service.ts';
import { counterRequests } from './targets/counter-requests.ts';
import { countersFile } from './targets/counters-file.ts';
import { dataDir } from './targets/data-dir.ts';
import { handoff } from './targets/handoff.ts';
import { history } from './targets/history.ts';
import { httpRequests } from './targets/http-requests.ts';
import { importKeys, importTables } from './targets/import-tables.ts';
import { levelRecords } from './targets/level-records.ts';
import { logChunk } from './targets/log-chunk.ts';
import { marker } from './targets/marker.ts';
import { opsFrames } from './targets/ops-frames.ts';
import { peerFrames } from './targets/peer-frames.ts';
import { placementServiceTarget } from './targets/placement-service.ts';
import { raft } from './targets/raft.ts';
import { redisCommands } from './targets/redis-commands.ts';
import { routing } from './targets/routing.ts';
import { seqService } from './targets/seq-service.ts';
import { setMap } from './targets/set-map.ts';
import { stateSnapshot } from './targets/state-snapshot.ts';
import { storeServiceTarget } from './targets/store-service.ts';

/** Every door that bytes from outside come through. */
export const targets: readonly Target[] = [
  seqService,
  opsFrames,
  counterRequests,
  httpRequests,
  redisCommands,
  storeServiceTarget,
  placementServiceTarget,
  adminServiceTarget,
  consoleServiceTarget,
  peerFrames,
  clientReplies,
  assignments,
  raft,
  commands,
  stateSnapshot,
  logChunk,
  levelRecords,
  marker,
  dataDir,
  routing,
  setMap,
  handoff,
  countersFile,
  config,
  cli,
  history,
  importTables,
  importKeys,
];
