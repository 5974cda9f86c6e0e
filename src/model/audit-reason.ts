/**
 * The actions that stores look for in the audit trail, which keeps only the reason of a policy change. The reasons are
 * in the Raft log and other releases read them, so these words and the format below must not change.
 */
export const POLICY_ACTIONS = { pause: 'pause', resume: 'resume' } as const;

/** Formats the reason that the audit trail records for an operator's action. `comment` may be empty. */
export function reasonFor(action: string, comment: string): string {
  return comment === '' ? `operator: ${action}` : `operator: ${action}: ${comment}`;
}

/** Whether `reason` records this action, with or without a comment. */
export function isReasonFor(action: keyof typeof POLICY_ACTIONS, reason: string): boolean {
  return reason.startsWith(reasonFor(POLICY_ACTIONS[action], ''));
}
