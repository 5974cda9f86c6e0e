import { execFile, spawnSync } from 'node:child_process';
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect } from 'chai';
import { projectRoot } from '../harness/project-root.js';
import { figure } from '../harness/figure.js';
import { describeEachRelease, hasKeys, type Released, releasedOrSkip } from '../harness/releases/released.js';
import { type Edit, entriesOf, exportedTypes, writeTypings } from './surface/typings.js';

const run = promisify(execFile);

/** Ways to break programs, each by a change of the released declarations that the comparison must notice. */
const BREAKS: readonly (Edit & { readonly what: string })[] = [
  { what: 'a method that is gone', file: 'src/client/testing', from: 'heal(): void;', to: '' },
  {
    what: 'a parameter that takes less',
    file: 'src/client/client',
    from: 'next(uid: UidLike,',
    to: 'next(uid: bigint,',
  },
  {
    what: 'an argument that must be given now',
    file: 'src/client/client',
    from: 'current(uid: UidLike, options?:',
    to: 'current(uid: UidLike, options:',
  },
  { what: 'an option that is gone', file: 'src/client/options', from: 'readonly auditedUids?: number;', to: '' },
  {
    what: 'an option that must be given now',
    file: 'src/client/options',
    from: 'readonly baseMs?:',
    to: 'readonly baseMs:',
  },
  { what: 'a field that is gone', file: 'src/client/auditor', from: 'readonly earlier: Given;', to: '' },
  {
    what: 'a field that may be absent now',
    file: 'src/client/client',
    from: 'readonly inFlightCount:',
    to: 'readonly inFlightCount?:',
  },
  { what: 'an event that is gone', file: 'src/client/events', from: 'readonly closed:', to: 'readonly shut:' },
  {
    what: 'a type that has lost its name',
    file: 'src/client/client',
    from: '{ CallMethod, SeqClientMetrics }',
    to: '{ SeqClientMetrics }',
  },
  {
    what: 'a code that an exhaustive switch does not know',
    file: 'src/base/errors',
    from: 'readonly TIMEOUT:',
    to: 'readonly TOO_LATE: { readonly definite: true };\n    readonly TIMEOUT:',
  },
  {
    what: 'a clock of the user that lacks something',
    file: 'src/base/clock',
    from: 'wallMs(): number;',
    to: 'wallMs(): number;\n    zone(): string;',
  },
];

describeEachRelease('a program for the released client', function (release) {
  this.timeout(60_000);
  /** BREAKS edits the declarations of 0.1.0. */
  const breaks = release.version === '0.1.0' ? BREAKS : [];
  let released: Released;
  let folder: string;
  /** What the compiler says of everything in the folder, a line each. */
  let complaints: readonly string[];

  before(async function () {
    released = await releasedOrSkip(this, release);
    folder = mkdtempSync(join(tmpdir(), 'seqsvr-surface-'));
    writeFileSync(join(folder, 'package.json'), JSON.stringify({ type: 'module' }));
    mkdirSync(join(folder, 'node_modules'));
    symlinkSync(join(projectRoot, 'node_modules', '@types'), join(folder, 'node_modules', '@types'));
    const programs = [install('released', released.root), install('today', projectRoot)];
    const before = join(released.root, 'dist');
    writeTypings(before, join(folder, 'before'));
    writeTypings(join(projectRoot, 'dist'), join(folder, 'now'));
    const checks = ['now', ...breaks.map((edit, at) => broken(edit, `break-${at}`))].map(compare);
    complaints = compile([...programs, ...checks]);
  });
  after(() => {
    if (folder !== undefined) rmSync(folder, { recursive: true });
  });

  /** A project of that name, with the program and the package that is in `root`. */
  function install(project: string, root: string): string {
    mkdirSync(join(folder, project, 'node_modules'), { recursive: true });
    symlinkSync(root, join(folder, project, 'node_modules', 'seqsvr'));
    copyFileSync(
      join(projectRoot, 'test', 'compat', 'surface', hasKeys(release) ? 'user-program-keys.ts' : 'user-program.ts'),
      join(folder, project, 'program.ts'),
    );
    return `${project}/program.ts`;
  }

  function broken(edit: Edit, name: string): string {
    writeTypings(join(released.root, 'dist'), join(folder, name), edit);
    return name;
  }

  /** A file that compiles only where these typings take and give all that those before did. */
  function compare(name: string): string {
    const parts = entriesOf(released.root).map((entry, at) => {
      const types = exportedTypes(join(released.root, 'dist'), entry);
      return [
        `import * as before${at} from './before/${entry}.js';`,
        `import * as now${at} from './${name}/${entriesOf(name === 'now' ? projectRoot : released.root)[at]}.js';`,
        `export const all${at}: typeof before${at} = now${at};`,
        // An optional property that is gone does not show above, and a type that no value has neither.
        ...types.map((type) => `export type ${type}${at} = Has<KeyOf<now${at}.${type}>, KeyOf<before${at}.${type}>>;`),
      ];
    });
    const help = [
      'type KeyOf<Type> = Type extends unknown ? keyof Type : never;',
      'type Has<All, Some extends All> = Some;',
    ];
    writeFileSync(join(folder, `${name}.ts`), [...parts.flat(), ...help].join('\n'));
    return `${name}.ts`;
  }

  function compile(files: readonly string[]): string[] {
    const libraries = {
      target: 'es2023',
      lib: ['es2023', 'esnext.disposable'],
      module: 'nodenext',
      types: ['node'],
      skipLibCheck: true,
    };
    const compilerOptions = {
      ...libraries,
      strict: true,
      exactOptionalPropertyTypes: true,
      noUncheckedIndexedAccess: true,
    };
    writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions, files }));
    const compiler = join(projectRoot, 'node_modules', 'typescript', 'bin', 'tsc');
    const { stdout, stderr } = spawnSync(process.execPath, [compiler, '-p', '.'], { cwd: folder, encoding: 'utf8' });
    return [...stdout.split('\n'), ...stderr.split('\n')].filter((line) => line !== '');
  }

  const complaintsAt = (file: string): string[] => complaints.filter((line) => line.startsWith(file));

  it('still compiles', () => {
    expect(complaintsAt('released/')).to.deep.equal([]);
    expect(complaintsAt('today/')).to.deep.equal([]);
  });

  it('behaves as before', async () => {
    const certificates = join(folder, 'certificates');
    const make = (...args: string[]) => run(process.execPath, [released.main, 'cert', ...args, '--out', certificates]);
    await make('create-ca');
    const ca = ['--ca-cert', join(certificates, 'ca.crt'), '--ca-key', join(certificates, 'ca.key')];
    await make('create-client', '--role', 'client', '--name', 'client', ...ca);
    const [before, now] = await Promise.all(
      ['released', 'today'].map(
        async (project) => (await run(process.execPath, [join(folder, project, 'program.js'), certificates])).stdout,
      ),
    );
    expect(before).to.match(/^same class: true$/m);
    expect(now).to.equal(before);
  });

  it('keeps all exported types compatible', function () {
    const names = entriesOf(released.root).flatMap((entry) => exportedTypes(join(released.root, 'dist'), entry));
    figure(this, `${names.length} types`);
    expect(names).to.include.members(['SeqClient', 'SeqErrorOptions', 'UidLike', 'MemorySeqFault', 'SetMap']);
    expect(complaintsAt('now').join('\n')).to.equal('');
  });

  if (breaks.length === 0) return;

  it('detects every kind of break', function () {
    figure(this, `${BREAKS.length} kinds`);
    expect(
      BREAKS.filter((_edit, at) => complaintsAt(`break-${at}.ts`).length === 0).map(({ what }) => what),
    ).to.deep.equal([]);
  });
});
