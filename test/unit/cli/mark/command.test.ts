import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { processTerminal } from '../../../../src/cli/print/terminal.ts';
import { chooseCommand } from '../../../../src/cli/program.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const NAMES = '--feed inboxes --table Message --counter inboxId';
const SCRIPT = [
  '-- Run this script to apply the change.',
  'SET a = 1;',
  'DELIMITER //',
  '  CREATE TRIGGER t BEGIN DO 1; END//',
  '  UNLOCK TABLES//',
  'DELIMITER ;',
  'COMMIT;',
  'SET a = 2;',
];

describe('seqctl mark migration', () => {
  it('passes the exact names and all ignored columns to protect', async () => {
    const { out } = await migration(`--database postgresql ${NAMES} --seq n --ignored a,b --ignored c`);
    expect(out).to.include(`CALL seqsvr_mark.protect('inboxes', '"Message"', 'inboxId', 'n', 'a,b,c');`);
  });

  it('says in the file and on the terminal that MySQL needs a second migration', async () => {
    for (const text of Object.values(await migration(`--database mysql --for prisma ${NAMES}`)))
      expect(text)
        .to.include(`--raw -e "CALL seqsvr_mark_protect('inboxes', 'Message', 'inboxId', 'seq', '')"`)
        .and.include('--for prisma --triggers -');
  });

  it('splits the printed script, also with the line ends of Windows', async () => {
    const { out } = await migration(`--database mysql --for drizzle --triggers ${fileWith(SCRIPT.join('\r\n'))}`);
    expect(out.replace(/.*\n/, '').split(/;\n(?:--> statement-breakpoint\n|$)/)).to.deep.equal([
      'SET a = 1',
      'CREATE TRIGGER t BEGIN DO 1; END',
      'UNLOCK TABLES',
      'COMMIT',
      'SET a = 2',
      '',
    ]);
  });

  it('refuses a script that is empty, cut off, or printed without --raw', async () => {
    for (const text of ['', SCRIPT.slice(0, 4).join('\n'), `${SCRIPT[0]}\n${SCRIPT.slice(1).join('\\n')}`])
      expect(await migration(`--database mysql --triggers ${fileWith(text)}`).catch(String)).to.include('--raw');
  });

  it('refuses a missing name, and --triggers on PostgreSQL', async () => {
    expect(await migration('--database mysql --feed f --table t').catch(String)).to.include('--counter are required');
    expect(await migration('--database postgresql --triggers x').catch(String)).to.include('only for MySQL');
  });
});

async function migration(flags: string): Promise<{ out: string; talk: string }> {
  const said = { out: '', talk: '' };
  const output = { out: (text: string) => (said.out += text), talk: (line: string) => (said.talk += `${line}\n`) };
  const run = await chooseCommand(`mark migration ${flags}`.split(' '), 'seqctl', {
    output,
    terminal: processTerminal,
  });
  await run!();
  return said;
}

function fileWith(text: string): string {
  const file = join(temporaryFolder(), 'triggers.sql');
  writeFileSync(file, text);
  return file;
}
