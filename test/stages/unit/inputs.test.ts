import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect } from 'chai';
import { need } from '../../harness/processes/tools.js';
import { projectRoot } from '../../harness/project-root.js';
import { skip } from '../../harness/skip.js';
import { Git } from '../git.js';
import { Tree } from '../inputs.js';
import { RECORD_FILE } from '../ledger.js';
import { type Inputs, jobsOf, script, type Stage } from '../stage.js';
import { PLANS } from '../table.js';

describe("a job's fingerprint", () => {
  const stage: Stage = { name: 'stage', program: 'test/sim/main.ts', reads: ['test/sim/', 'docs/read.md'] };
  let root: string;
  const write = (file: string, text: string): void => {
    mkdirSync(dirname(join(root, file)), { recursive: true });
    writeFileSync(join(root, file), text);
  };
  const fingerprint = (job = script('sim')) => new Tree(new Git(root)).fingerprintOf(stage, job);

  /** Returns which hashes an edit changes. */
  function changesOf(file: string, inputs: Inputs = {}, [before, after] = ['one()', 'other()']): string {
    write(file, before);
    const old = fingerprint(script('sim', inputs));
    write(file, after);
    const now = fingerprint(script('sim', inputs));
    return (['code', 'all'] as const).filter((hash) => old[hash] !== now[hash]).join();
  }

  before(function () {
    need(this, 'git');
  });
  beforeEach(() => {
    root = mkdtempSync(join(tmpdir(), 'seqsvr-inputs-'));
    execFileSync('git', ['init', '--quiet'], { cwd: root });
    write('.gitignore', 'dist/');
    write('test/sim/main.ts', 'import "../../src/used.js"; read(folder, "named.md"); // See "mentioned.md".');
    write('src/used.ts', "export * from './deep.js'; import('./lazy.js'); new URL('worker.js', import.meta.url);");
  });
  afterEach(() => rmSync(root, { recursive: true }));

  for (const [effect, changed, files] of [
    ['changes', 'code,all', ['src/a.ts', 'package-lock.json', 'test/harness/a.ts', 'test/sim/a.json', 'new/a']],
    ['keeps only the hash of the code', 'all', ['docs/read.md', 'docs/operations/named.md']],
    ['is unchanged', '', ['README.md', 'docs/a.md', 'docs/mentioned.md', 'src/README.md', 'test/sim/README.md']],
    ['is unchanged', '', ['test/cli/a', 'test/sim/other.test.ts', 'test/harness/a.test.ts', 'dist/a', RECORD_FILE]],
  ] as const) {
    for (const file of files)
      it(`${effect} after an edit of ${file}`, () => void expect(changesOf(file)).to.equal(changed));
  }

  for (const [what, before, after] of [
    ['a wrapped comment', '// One two.\nrun();', '// One\n// two.\nrun();'],
    ['a docstring in a class', 'class A { /** Old. */ a = 1; }', 'class A {\n  /** New. */\n  a = 1;\n}'],
    ['a comment among arguments', 'run([/* old */ 1]);', 'run([/* new */ 1]);'],
    ['a type', 'let a: number;', 'let a: bigint;'],
  ] as const) {
    it(`ignores ${what}, unless the job reads source text`, () => {
      expect(changesOf('src/a.ts', {}, [before, after])).to.equal('');
      expect(changesOf('src/a.ts', { readsSource: true }, [before, after])).to.equal('all');
    });
  }

  for (const [what, file, before, after] of [
    ['a string that looks like a comment', 'src/a.ts', "run('// old');", "run('// new');"],
    ['a template that looks like a comment', 'src/a.ts', 'run(`\n/* old */`);', 'run(`\n/* new */`);'],
    ['a pattern that looks like a comment', 'src/a.ts', 'run(/[//]old/);', 'run(/[//]new/);'],
    ['a comment that ends a statement', 'src/a.ts', '() => { return /**/ a(); }', '() => { return /*\n*/ a(); }'],
    ['an annotation for bundlers', 'src/a.ts', 'a = run();', 'a = /* @__PURE__ */ run();'],
    ['an unused import', 'src/a.ts', "import type { A } from 'a';", "import { type A } from 'a';"],
    ['an interpreter line', 'bin/a.cjs', '#!/bin/old\n', '#!/bin/new\n'],
    ['a comment in a file that does not parse', 'src/a.ts', '( // old', '( // new'],
    ['a comment in another language', 'test/sim/a.go', '//go:build old', '//go:build new'],
  ] as const)
    it(`changes with ${what}`, () => void expect(changesOf(file, {}, [before, after])).to.equal('code,all'));

  it('of one process covers the build, and only the modules that it imports or starts', () => {
    for (const file of ['src/deep.ts', 'src/lazy.ts', 'src/worker.ts', 'src/a.proto', 'scripts/a.mjs', 'tsconfig.json'])
      expect(changesOf(file, { isOneProcess: true }), file).to.equal('code,all');
    for (const file of ['src/other.ts', 'test/harness/other.ts'])
      expect(changesOf(file, { isOneProcess: true }), file).to.equal('');
  });

  for (const code of ['import(name)', "import('./' + name)", 'spawn(process.execPath)', 'createRequire(url)(name)'])
    it(`of one process covers every module if one of its own has ${code}`, () => {
      write('src/deep.ts', code);
      expect(changesOf('src/other.ts', { isOneProcess: true })).to.equal('code,all');
    });

  it('of one process covers every module if its program is not found', () => {
    expect(changesOf('src/other.ts', { isOneProcess: true, program: 'gone.ts' })).to.equal('code,all');
  });

  for (const code of ["name.endsWith('.md')", 'read(`docs/${name}.md`)'])
    it(`covers every page if the code has ${code}`, () => {
      write('test/sim/main.ts', code);
      expect(changesOf('docs/a.md')).to.equal('all');
    });

  for (const module of ['test/sim/main.ts', 'src/not-imported.ts']) {
    for (const code of [
      "read('deploy/units/a.sh')",
      "join(folder(), 'deploy', 'units', 'a.sh')",
      "join(root, 'deploy', 'units', name)",
      "run('tar', ['-C', root, './deploy/units'])",
      'read(`${root}/deploy/units/old-${name}.sh`)',
    ]) {
      it(`covers the files that ${module} reads with ${code}`, () => {
        write(module, code);
        expect(changesOf('deploy/units/a.sh')).to.equal('code,all');
        expect(changesOf('deploy/units-of-others/a.sh')).to.equal('');
      });
    }
  }

  it('covers a whole top folder only if the code uses its name as a path', () => {
    write('test/sim/main.ts', "list(join(projectRoot, 'deploy')); option('clients');");
    expect(changesOf('deploy/a.sh')).to.equal('code,all');
    expect(changesOf('clients/a.go')).to.equal('');
  });

  it("ignores the pages that the product's messages link to", () => {
    write('src/not-imported.ts', "advise('docs/operations/a.md')");
    expect(changesOf('docs/operations/a.md')).to.equal('');
  });

  it('is unchanged when a file is added to Git, and changes when it is deleted', () => {
    write('src/a.ts', '');
    const before = fingerprint();
    execFileSync('git', ['add', '.'], { cwd: root });
    expect(fingerprint()).to.deep.equal(before);
    rmSync(join(root, 'src/a.ts'));
    expect(fingerprint().code).not.to.equal(before.code);
  });

  it("changes with the job's command", () => {
    expect(fingerprint(script('sim --slow')).all).not.to.equal(fingerprint().all);
  });
});

describe('the inputs of the release jobs', () => {
  const jobs = PLANS.release.flatMap((stage) => jobsOf(stage).map((job) => ({ ...stage, ...job, stage, job })));
  let tree: Tree;

  before(function () {
    const git = new Git(projectRoot);
    if (git.idOf('HEAD') === undefined) skip(this, 'this is not a Git clone');
    tree = new Tree(git);
  });

  it('exist, and include the program of each script', () => {
    expect(jobs.flatMap(({ reads = [] }) => reads).filter((path) => !existsSync(path))).to.deep.equal([]);
    const boot = readFileSync('scripts/boot.mjs', 'utf8');
    for (const { stage, job } of jobs) {
      if (job.type !== 'script' || stage.name === 'matrix') continue;
      const program = new RegExp(`^ {2}'?${job.args[0]}'?: .*?\\('([^']+)'`, 'm').exec(boot)?.[1];
      expect([...tree.namedBy(stage, job).keys()], job.name).to.include(`test/${program}.ts`);
    }
  });

  it('include comments and types if the code names a TypeScript file', () => {
    const named = jobs.flatMap(({ stage, job, readsSource }) => (readsSource ? [] : [...tree.namedBy(stage, job)]));
    const suspects = new Set(named.filter(([, code]) => /\.ts["'`]/.test(code)).map(([file]) => file));
    expect([...suspects], 'set readsSource for the jobs that use any other').to.have.members([
      // These read the files of a release.
      'test/harness/releases/released.ts',
      'test/compat/surface/transcript.ts',
      // These use only the name of a file.
      'scripts/build.mjs',
      'test/unit/store/storage/opener.ts',
      // Only the suites `applications` and `stacks` compile the recipes.
      'test/clients/stacks/recipes.ts',
    ]);
  });

  for (const [name, included, excluded] of [
    ['model --ceilings', ['src/store/state/state-machine.ts'], ['src/cli/main.ts', 'src/client/client.ts']],
    ['sim --first 1 ', ['src/client/client.ts', 'test/sim/worker.ts'], ['src/cli/main.ts', 'docs/runbooks.md']],
    ['jepsen/primary', ['src/cli/main.ts', 'test/jepsen/primary.test.ts', 'docs/gateway.md'], ['docs/readers.md']],
    ['jepsen/certificates', ['deploy/systemd/renew.sh', 'deploy/systemd/install.sh'], ['deploy/rollout.sh']],
    ['jepsen/serve', ['test/jepsen/machines.ts'], ['test/jepsen/primary.test.ts', 'docs/operations/one-node.md']],
    ['test:clients --suite go', ['clients/go/README.md', 'clients/go/scope.go'], ['README.md']],
    ['test:clients --suite python', ['clients/python/README.md'], ['clients/go/README.md']],
    ['test:kubernetes', ['docs/operations/kubernetes.md', 'test/kubernetes/chart.kube.ts'], ['docs/gateway.md']],
    ['test:matrix 22 --no-text', ['test/unit/raft/log.test.ts'], ['README.md', 'docs/client.md']],
    ['test:matrix 22 --text', ['README.md', 'test/jepsen/primary.test.ts'], []],
  ] as const) {
    it(`of ${name} include ${included.join(', ')}, and no unrelated file`, () => {
      const { stage, job } = jobs.find((each) => each.name.startsWith(name))!;
      expect([...included, ...excluded].filter(tree.inputsOf(stage, job))).to.deep.equal(included);
    });
  }
});
