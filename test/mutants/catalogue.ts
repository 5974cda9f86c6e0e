import { ACTIVE_MUTANTS } from './active-mutants.js';
import { AGE_MUTANTS } from './age-mutants.js';
import { ALLOC_MUTANTS } from './alloc-mutants.js';
import { ARBITER_MUTANTS } from './arbiter-mutants.js';
import { CEILING_MUTANTS } from './ceiling-mutants.js';
import { CLIENT_MUTANTS } from './client-mutants.js';
import { STOP_MUTANTS } from './stop-mutants.js';
import { HANDOFF_MUTANTS } from './handoff-mutants.js';
import { IDENTITY_MUTANTS } from './identity-mutants.js';
import { LINEARIZABILITY_MUTANTS } from './linearizability-mutants.js';
import { MISTAKE_MUTANTS } from './mistake-mutants.js';
import { MODEL_MUTANTS } from './model-mutants.js';
import { OLD_MACHINE_MUTANTS } from './old-machine-mutants.js';
import { RAFT_MUTANTS } from './raft-mutants.js';
import { READER_MUTANTS } from './reader-mutants.js';
import { SCOPE_MUTANTS } from './scope-mutants.js';
import { SECOND_FAULT_MUTANTS } from './second-fault-mutants.js';
import { SHARING_MUTANTS } from './sharing-mutants.js';
import { STABILITY_MUTANTS } from './stability-mutants.js';
import { RECENT_MUTANTS } from './recent-mutants.js';
import { STORAGE_MUTANTS } from './storage-mutants.js';
import { STORE_MUTANTS } from './store-mutants.js';
import { WRITER_MUTANTS } from './writer-mutants.js';
import type { Mutant } from './mutant.js';

/** Every seeded bug, in the order in which they are tried. Names are unique. */
export const MUTANTS: readonly Mutant[] = [
  ...ACTIVE_MUTANTS,
  ...AGE_MUTANTS,
  ...ALLOC_MUTANTS,
  ...ARBITER_MUTANTS,
  ...CEILING_MUTANTS,
  ...CLIENT_MUTANTS,
  ...STOP_MUTANTS,
  ...HANDOFF_MUTANTS,
  ...IDENTITY_MUTANTS,
  ...LINEARIZABILITY_MUTANTS,
  ...MISTAKE_MUTANTS,
  ...MODEL_MUTANTS,
  ...OLD_MACHINE_MUTANTS,
  ...RAFT_MUTANTS,
  ...READER_MUTANTS,
  ...SECOND_FAULT_MUTANTS,
  ...SHARING_MUTANTS,
  ...STABILITY_MUTANTS,
  ...RECENT_MUTANTS,
  ...STORAGE_MUTANTS,
  ...STORE_MUTANTS,
  ...WRITER_MUTANTS,
  ...SCOPE_MUTANTS,
];
