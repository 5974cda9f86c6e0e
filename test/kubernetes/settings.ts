import { type Release, RELEASES } from '../harness/releases/released.js';

/** main.ts passes the folder for logs, the shard, and whether this is the short pass, in these variables. */
export const LOGS_VARIABLE = 'SEQSVR_KUBERNETES_LOGS';
export const SHARD_VARIABLE = 'SEQSVR_KUBERNETES_SHARD';
export const SHORT_VARIABLE = 'SEQSVR_KUBERNETES_SHORT';

/** The releases whose manifests and programs are upgraded. The second has the first chart. */
export const [RELEASE_0_2, RELEASE_0_3] = ['0.2.0', '0.3.0'].map(
  (wanted) => RELEASES.find(({ version }) => version === wanted)!,
) as [Release, Release];
/** Most users upgrade from this one. */
export const LAST_RELEASE = RELEASES.at(-1)!;
