import { invalid } from '../../base/errors.ts';
import type { Dialect } from '../../mark/statements.ts';

export const TOOLS = ['plain', 'prisma', 'drizzle', 'flyway', 'goose'] as const;
export type MigrationTool = (typeof TOOLS)[number];

/** The output of `CALL seqsvr_mark_protect(...)`, with or without the heading that the mysql client adds. */
const SCRIPT = /^(?:--.*\n)?(SET .*);\nDELIMITER \/\/([^]*)\/\/\nDELIMITER ;\n(COMMIT);\n(SET .*);\s*$/;

/** Writes statements so that a tool sends each of them whole, although they contain semicolons. */
export function migrationOf(statements: readonly string[], target: { dialect: Dialect; tool: MigrationTool }): string {
  const { dialect, tool } = target;
  const ended = statements.map((statement) => `${statement};\n`);
  if (tool === 'goose')
    return `-- +goose Up\n${ended.map((sql) => `-- +goose StatementBegin\n${sql}-- +goose StatementEnd\n`).join('\n')}`;
  if (tool === 'drizzle') return ended.join('--> statement-breakpoint\n');
  // Prisma knows no DELIMITER, and lets the server split the file.
  if (tool === 'prisma' || dialect === 'postgresql') return ended.join('\n');
  return `DELIMITER //\n\n${statements.map((statement) => `${statement}//\n`).join('\n')}\nDELIMITER ;\n`;
}

/** Splits the script that a procedure of the mark prints on MySQL. Throws INVALID_ARGUMENT for any other text. */
export function statementsOfScript(script: string, name: string): string[] {
  const [, opening, body, ...closing] = SCRIPT.exec(script.replaceAll('\r\n', '\n')) ?? [];
  if (opening === undefined || body === undefined)
    throw invalid(`${name} must hold the whole output of: mysql DATABASE --raw -e "CALL seqsvr_mark_protect(...)"`);
  return [opening, ...body.split('//\n').map((statement) => statement.trim()), ...closing];
}
