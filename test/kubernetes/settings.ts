/** main.ts passes the folder for logs, the shard, and whether this is the short pass, in these variables. */
export const LOGS_VARIABLE = 'SEQSVR_KUBERNETES_LOGS';
export const SHARD_VARIABLE = 'SEQSVR_KUBERNETES_SHARD';
export const SHORT_VARIABLE = 'SEQSVR_KUBERNETES_SHORT';
