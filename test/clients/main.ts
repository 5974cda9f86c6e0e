import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import Mocha from 'mocha';
import { messageOf } from '../../src/base/errors.ts';
import '../harness/compile-cache.ts';
import Reporter from '../harness/reporter.ts';
import '../harness/built-package.ts';
import { selectionOf } from './selection.ts';

const USAGE = `node test/clients/main.ts [--short] [--only TEXT] [--except TEXT...] [--suite NAME]

Runs real Redis libraries, and our libraries and examples in Go, Java and Python, against real clusters.
A language is skipped if its toolchain or registry is absent.
  --short   all but the cases marked "(long)"
  --only    the cases whose titles contain this text
  --except  all but those cases; it can be repeated
  --suite   only the file NAME.suite.ts
  --help    this`;
const LONG = '(long)';

async function main(args: readonly string[]): Promise<number> {
  const [flag, text] = [{ type: 'boolean', default: false }, { type: 'string' }] as const;
  const { values } = parseArgs({
    args: [...args],
    options: { short: flag, only: text, except: { ...text, multiple: true }, suite: text, help: flag },
  });
  if (values.help) {
    console.log(USAGE);
    return 0;
  }
  const { only = '', except = [] } = values;
  const mocha = new Mocha({ reporter: Reporter, failZero: true });
  const selection = selectionOf({ only, except: values.short ? [LONG, ...except] : except });
  mocha.grep(selection);
  // identity.suite.ts starts its cases ahead of their tests, so it must know which are selected.
  process.env['SEQSVR_CLIENTS_SELECTION'] = selection.source;
  const folder = import.meta.dirname;
  const suites = readdirSync(folder).flatMap((name) => /^(.+)\.suite\.ts$/.exec(name)?.[1] ?? []);
  const chosen = suites.filter((name) => name === (values.suite ?? name));
  if (chosen.length === 0) throw new Error(`--suite must be one of ${suites.join(', ')}, got '${values.suite}'`);
  for (const name of chosen.sort()) mocha.addFile(join(folder, `${name}.suite.ts`));
  await mocha.loadFilesAsync();
  return new Promise((resolve) => void mocha.run((failures) => resolve(failures === 0 ? 0 : 1)));
}

main(process.argv.slice(2)).then(
  (code) => process.exit(code),
  (error: unknown) => {
    console.error(`${messageOf(error)}\n\n${USAGE}`);
    process.exit(2);
  },
);
