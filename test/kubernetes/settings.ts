import { RELEASES } from '../harness/releases/released.js';

/** main.ts passes the folder for logs, and whether this is the short pass, in these variables. */
export const LOGS_VARIABLE = 'SEQSVR_KUBERNETES_LOGS';
export const SHORT_VARIABLE = 'SEQSVR_KUBERNETES_SHORT';

/** The release whose manifests and program are upgraded. */
export const PREVIOUS = RELEASES.find(({ version }) => version === '0.2.0')!;
