/** What a node says while its stores have empty directories. It names no file, because callers may be anonymous. */
export const NO_CLUSTER =
  'there is no cluster here: check that the data volume is mounted, or restore a snapshot; ' +
  "only for a new cluster, whose counters start at 1, run 'seqctl cluster create'";
