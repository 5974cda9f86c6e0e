import { fstatSync } from 'node:fs';

/** The syslog priority of each log level. Other text keeps the unit's default priority. */
const PRIORITIES: Readonly<Record<string, number>> = { fatal: 2, error: 3, warn: 4, warning: 4, info: 6, debug: 7 };
/** A JSON log line begins with its level, and so does an error or a warning of a command. */
const LEVEL = /^(?:\{"level":")?(fatal|error|warn|warning|info|debug)\b/;
const IS_JOURNAL = isStderrJournal();

/** Prefixes each line of a message with its priority (sd-daemon(3)) if standard error is the systemd journal. */
export function withJournalPriority(message: string): string {
  const priority = IS_JOURNAL ? PRIORITIES[LEVEL.exec(message)?.[1] ?? ''] : undefined;
  return priority === undefined ? message : message.replaceAll(/[^\n]+/g, `<${priority}>$&`);
}

/** A process whose output is redirected still inherits the variable, so compare it with the stream. */
function isStderrJournal(): boolean {
  const stream = process.env['JOURNAL_STREAM'];
  if (stream === undefined) return false;
  const { dev, ino } = fstatSync(2, { bigint: true });
  return stream === `${dev}:${ino}`;
}
