import { ACTIVE_MUTANTS } from './active-mutants.ts';
import { AGE_MUTANTS } from './age-mutants.ts';
import { ALLOC_MUTANTS } from './alloc-mutants.ts';
import { ARBITER_MUTANTS } from './arbiter-mutants.ts';
import { CEILING_MUTANTS } from './ceiling-mutants.ts';
import { CLIENT_MUTANTS } from './client-mutants.ts';
import { STOP_MUTANTS } from './stop-mutants.ts';
import { HANDOFF_MUTANTS } from './handoff-mutants.ts';
import { IDENTITY_MUTANTS } from './identity-mutants.ts';
import { LINEARIZABILITY_MUTANTS } from './linearizability-mutants.ts';
import { MISTAKE_MUTANTS } from './mistake-mutants.ts';
import { MODEL_MUTANTS } from './model-mutants.ts';
import { OLD_MACHINE_MUTANTS } from './old-machine-mutants.ts';
import { POSITION_MUTANTS } from './position-mutants.ts';
import { RAFT_MUTANTS } from './raft-mutants.ts';
import { READER_MUTANTS } from './reader-mutants.ts';
import { SCOPE_MUTANTS } from './scope-mutants.ts';
import { SECOND_FAULT_MUTANTS } from './second-fault-mutants.ts';
import { SHARING_MUTANTS } from './sharing-mutants.ts';
import { STABILITY_MUTANTS } from './stability-mutants.ts';
import { RECENT_MUTANTS } from './recent-mutants.ts';
import { STORAGE_MUTANTS } from './storage-mutants.ts';
import { STORE_MUTANTS } from './store-mutants.ts';
import { WRITER_MUTANTS } from './writer-mutants.ts';
import type { Mutant } from './mutant.ts';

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
  ...POSITION_MUTANTS,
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
