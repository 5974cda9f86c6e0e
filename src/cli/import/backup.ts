import type { StoreFinder } from '../../admin/store-finder.ts';
import { formatDuration } from '../../base/duration.ts';
import { refusalOf, SeqError } from '../../base/errors.ts';
import { AdminServiceService as Admin } from '../../rpc/gen/seqsvr/v1/admin.ts';
import type { ClusterSession } from '../connect/session.ts';
import type { Output } from '../print/output.ts';
import type { SetSurvey } from './survey.ts';

/** How long an import waits for a running schedule. */
export const BACKUP_WAIT_MS = 60_000;
const POLL_EVERY_MS = 500;

/** Has the schedules of each set back up an import, waits for them, and says whether they have. */
export async function reportBackup(
  surveys: readonly (SetSurvey | SeqError)[],
  session: ClusterSession,
  output: Output,
): Promise<void> {
  const ask = async (survey: SetSurvey | SeqError): Promise<string | undefined> => {
    if (survey instanceof SeqError) return `the stores could not be asked: ${survey.message}`;
    const { endpoints } = survey;
    const finder = session.newFinder({ endpoints, pool: session.pool.branch(), timeoutMs: BACKUP_WAIT_MS });
    return awaitBackup(finder, () => session.progress('waiting for the backup schedule'));
  };
  const lifted = surveys.filter((survey) => survey instanceof SeqError || survey.tops.size > 0);
  const [problem] = (await Promise.all((lifted.length > 0 ? lifted : surveys).map(ask))).filter(
    (each) => each !== undefined,
  );
  output.talk(problem === undefined ? 'a backup has this import now' : uncoveredText(problem));
}

/** A restore estimates its bump from allocation rates, which do not include imports. */
export function uncoveredText(why: string): string {
  return (
    `no snapshot covers this import yet (${why}), so a restore with --bump auto could repeat its numbers: ` +
    "run 'seqctl snapshot save FILE' now"
  );
}

/** Returns why no backup has the set's present state, or `undefined` once one has. */
export async function awaitBackup(finder: StoreFinder, onWait: () => void): Promise<string | undefined> {
  // A new leader has not heard from the schedule yet, so only the first reply tells whether there is one.
  for (let index = 0n; finder.leftMs > POLL_EVERY_MS; await finder.pause(POLL_EVERY_MS)) {
    const request = { index };
    const reply = await finder
      .callLeader((channel, options) => channel.call(Admin.requestBackup, request, options))
      .catch(refusalOf);
    if (reply instanceof SeqError) return `the stores could not be asked: ${reply.message}`;
    if (reply.isSaved) return undefined;
    if (index === 0n && !reply.hasSchedule) return "no 'snapshot schedule' is running";
    index = reply.index;
    onWait();
  }
  return `the schedule has saved none within ${formatDuration(BACKUP_WAIT_MS)}`;
}
