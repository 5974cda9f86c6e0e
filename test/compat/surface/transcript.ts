import { spawnSync } from 'node:child_process';
import { cpSync, globSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { stripTypeScriptTypes } from 'node:module';
import { dirname, join } from 'node:path';
import { projectRoot } from '../../harness/project-root.ts';

/**
 * Tests of the released transcript that hold what is promised: each command line with its exit code and its JSON. What
 * people read may change.
 */
const PROMISED = 'seqctl |ends with 130|has exit code 3|is healthy|is degraded';
/** The check of the words on stderr, as the released transcript has it. */
const TALK_CHECK = /^ +if \(says !== undefined\) .*\n/m;
/** The check that rejects added fields in JSON. A later release may add fields. */
const ADDED_FIELDS_CHECK = /^ +\.\.\.unknown\.map.*\n/m;
/** Modules that the transcript runs. They come from this build. */
const UNDER_TEST = ['cli/main.js', 'cli/program.js', 'client/client.js'];
export interface TranscriptRun {
  readonly passedCount: number;
  /** Of each that failed, its command line and why. */
  readonly failures: readonly string[];
}

/**
 * Runs the transcript of the release in `root`, as it was written, with the program of this build. `folder` is empty.
 */
export function runTranscript(root: string, folder: string): TranscriptRun {
  const tests = join(folder, 'dist', 'test');
  cpSync(join(root, 'test'), tests, { recursive: true });
  // The released tests import each other by the names of their compiled files.
  for (const name of globSync(['cli/*.ts', 'harness/**/*.ts'], { cwd: tests }))
    writeFileSync(
      join(tests, name.replace(/ts$/, 'js')),
      stripTypeScriptTypes(readFileSync(join(tests, name), 'utf8')),
    );
  writeFileSync(join(folder, 'package.json'), JSON.stringify({ type: 'module' }));
  // The transcript takes its expectations and helpers from the released build.
  for (const name of readdirSync(join(root, 'dist', 'src'), { recursive: true, encoding: 'utf8' }).filter((each) =>
    each.endsWith('.js'),
  )) {
    const path = join('dist', 'src', name);
    mkdirSync(dirname(join(folder, path)), { recursive: true });
    symlinkSync(join(UNDER_TEST.includes(name) ? projectRoot : root, path), join(folder, path));
  }
  symlinkSync(join(projectRoot, 'node_modules'), join(folder, 'node_modules'));
  const file = join(tests, 'cli', 'transcript.test.js');
  removeCheck(file, TALK_CHECK);
  removeCheck(join(tests, 'harness', 'interfaces', 'shape.js'), ADDED_FIELDS_CHECK);
  const report = join(folder, 'report.json');
  const mocha = join(projectRoot, 'node_modules', 'mocha', 'bin', 'mocha.js');
  const reporter = ['--reporter', 'json', '--reporter-option', `output=${report}`];
  const { stderr } = spawnSync(process.execPath, [mocha, file, '--grep', PROMISED, ...reporter], {
    cwd: folder,
    encoding: 'utf8',
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  return readReport(report, stderr);
}

function removeCheck(file: string, check: RegExp): void {
  const text = readFileSync(file, 'utf8');
  if (!check.test(text)) throw new Error(`${file} has no line like ${check}`);
  writeFileSync(file, text.replace(check, ''));
}

function readReport(file: string, talk: string): TranscriptRun {
  let text: string;
  try {
    text = readFileSync(file, 'utf8');
  } catch (cause) {
    throw new Error(`the transcript did not run: ${talk}`, { cause });
  }
  const { passes, failures } = JSON.parse(text) as {
    readonly passes: readonly unknown[];
    readonly failures: readonly { readonly title: string; readonly err: { readonly message: string } }[];
  };
  return { passedCount: passes.length, failures: failures.map(({ title, err }) => `${title}: ${err.message}`) };
}
