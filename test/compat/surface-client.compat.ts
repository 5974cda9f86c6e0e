import { execFile, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { expect } from 'chai';
import { projectRoot } from '../harness/project-root.ts';
import { figure } from '../harness/figure.ts';
import { describePreviousRelease, type Released, releasedOrSkip } from '../harness/releases/released.ts';
import { Seqctl } from '../harness/releases/seqctl.ts';
import { expectOnlyIntended, withUpgradeSteps } from './breaks.ts';
import { installClientPackage, manifestOf } from './surface/client-package.ts';
import { type Edit, entriesOf, exportedTypes, writeTypings } from './surface/typings.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const run = promisify(execFile);

/** The frozen programs in `surface`. */
const PROGRAMS = ['', '-keys', '-callbacks', '-scopes', '-transactions', '-feeds', '-sharing', '-many', '-batches'].map(
  (suffix) => `user-program${suffix}`,
);
/** The last of them, with the client from the package `seqsvr-client`. */
const LIGHT_PROGRAM = 'light';
/** Arguments for the exported types that cannot be named without any. */
const TYPE_ARGUMENTS: Readonly<Record<string, string>> = {
  Awaitable: '<object>',
  Begin: '<object>',
  ClosableFeed: '<object>',
  ErrorHandler: '<string>',
  Feed: '<object>',
  FeedOptions: '<object>',
  IdCursor: '<string>',
  IdPage: '<object>',
  Page: '<object>',
  RangeOf: '<never>',
  SyncManyFeed: '<object>',
  SyncManyResult: '<object>',
  WatchOf: '<never>',
  WatchOptionsOf: '<never>',
  Work: '<object, string>',
};

/** Ways to break programs, each by a change of the released declarations that the comparison must notice. */
const PLANTED: readonly (Edit & { readonly what: string })[] = [
  { what: 'a method that is gone', file: 'src/testing/server', from: 'heal(): void;', to: '' },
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
  { what: 'a field that is gone', file: 'src/client/order-checker', from: 'readonly earlier: Given;', to: '' },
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

describePreviousRelease('a program for the released client', function (release) {
  this.timeout(60_000);
  let released: Released;
  let folder: string;
  /** What the compiler says of everything in the folder, a line each. */
  let complaints: readonly string[];

  before(async function () {
    released = await releasedOrSkip(this, release);
    folder = temporaryFolder();
    writeFileSync(join(folder, 'package.json'), JSON.stringify({ type: 'module' }));
    mkdirSync(join(folder, 'node_modules'));
    symlinkSync(join(projectRoot, 'node_modules', '@types'), join(folder, 'node_modules', '@types'));
    const installed = await Promise.all([install('released', released.root), install('today', projectRoot)]);
    const checks = [
      compare('now', { before: released.root, now: projectRoot }),
      ...PLANTED.map((edit, at) => compare(`break-${at}`, { before: released.root, now: released.root, edit })),
      compare('light', { before: packageIn('released'), now: packageIn('today') }),
    ];
    complaints = compile([...installed.flat(), ...checks]);
  });

  const packageIn = (project: string): string => join(folder, project, 'node_modules', 'seqsvr-client');

  /** Makes a project of that name, with the packages of the checkout in `root`. Returns its programs. */
  async function install(project: string, root: string): Promise<string[]> {
    mkdirSync(join(folder, project, 'node_modules'), { recursive: true });
    symlinkSync(root, join(folder, project, 'node_modules', 'seqsvr'));
    const sourceOf = (name: string) =>
      withUpgradeSteps(name, readFileSync(join(projectRoot, 'test', 'compat', 'surface', `${name}.ts`), 'utf8'), {
        isUpgraded: root === projectRoot,
      });
    const sources = new Map(PROGRAMS.map((name) => [name, sourceOf(name)]));
    await installClientPackage(root, packageIn(project));
    sources.set(LIGHT_PROGRAM, sourceOf(PROGRAMS.at(-1)!).replaceAll(/'seqsvr(?:\/client)?'/g, "'seqsvr-client'"));
    for (const [name, source] of sources) writeFileSync(join(folder, project, `${name}.ts`), source);
    return [...sources.keys()].map((name) => `${project}/${name}.ts`);
  }

  /** Writes a file that compiles only if the typings of the package `now` take and give all that `before` did. */
  function compare(
    name: string,
    { before, now, edit }: { readonly before: string; readonly now: string; readonly edit?: Edit },
  ): string {
    const earlier = `before-${manifestOf(before).name}`;
    if (!existsSync(join(folder, earlier))) writeTypings(join(before, 'dist'), join(folder, earlier));
    writeTypings(join(now, 'dist'), join(folder, name), edit);
    const parts = entriesOf(before).map((entry, at) => {
      const types = exportedTypes(join(before, 'dist'), entry);
      return [
        `import * as before${at} from './${earlier}/${entry}.js';`,
        `import * as now${at} from './${name}/${entriesOf(now)[at]}.js';`,
        `export const all${at}: typeof before${at} = now${at};`,
        // An optional property that is gone does not show above, and a type that no value has neither.
        ...types.map((type) => {
          const applied = type + (TYPE_ARGUMENTS[type] ?? '');
          return `export type ${type}${at} = Has<KeyOf<now${at}.${applied}>, KeyOf<before${at}.${applied}>>;`;
        }),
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
  /** The complaints without their positions, which change with every export. */
  const findingsAt = (file: string): string[] =>
    complaintsAt(file).map((line) =>
      line.replace(/.*no exported member (?:named )?'(\w+)'.*/, '$1 is gone').replace(/\(\d+,\d+\)/, ''),
    );

  it('still compiles', () => {
    expect(complaintsAt('released/')).to.deep.equal([]);
    expect(complaintsAt('today/')).to.deep.equal([]);
  });

  async function expectSameOutput(program: string, ...args: readonly string[]): Promise<void> {
    const [before, now] = await Promise.all(
      ['released', 'today'].map(
        async (project) => (await run(process.execPath, [join(folder, project, `${program}.js`), ...args])).stdout,
      ),
    );
    expect(before, program).to.match(/^same class: true$/m);
    expect(now, program).to.equal(before);
  }

  it('prints the same output with the current package as with the released one', async function () {
    const out = join(folder, 'certificates');
    const seqctl = await Seqctl.of(released.root);
    await seqctl.ok(`cert create-ca --out ${out}`);
    const ca = `--ca-cert ${join(out, 'ca.crt')} --ca-key ${join(out, 'ca.key')}`;
    await seqctl.ok(`cert create-client --role client --name client ${ca} --out ${out}`);
    // Side by side, they can starve a client into an additional retry, which a program prints.
    for (const program of PROGRAMS) await expectSameOutput(program, out);
    figure(this, `${PROGRAMS.length} programs`);
  });

  it('keeps all exported types compatible', function () {
    const names = entriesOf(released.root).flatMap((entry) => exportedTypes(join(released.root, 'dist'), entry));
    figure(this, `${names.length} types`);
    expect(names).to.include.members(['SeqClient', 'SeqErrorOptions', 'UidLike', 'MemorySeqFault', 'SetMap']);
    expectOnlyIntended('types', findingsAt('now'));
  });

  it('keeps the files, exports, types and behaviour of seqsvr-client', async function () {
    const [before, now] = await Promise.all(['released', 'today'].map((project) => contentsOf(packageIn(project))));
    figure(this, `${before?.length} files, entries and names`);
    expect(before).to.include.members(['file LICENSE', 'entry . types', 'name RolledBack']);
    expect(now).to.include.members(before!);
    expectOnlyIntended('packageTypes', findingsAt('light'));
    await expectSameOutput(LIGHT_PROGRAM);
  });

  it('detects each planted breaking change in the type declarations', function () {
    figure(this, `${PLANTED.length} kinds`);
    expect(
      PLANTED.filter((_edit, at) => complaintsAt(`break-${at}.ts`).length === 0).map(({ what }) => what),
    ).to.deep.equal([]);
  });
});

/** What users of a package can name: its top files, the entries that lead to a file, and the names that it exports. */
async function contentsOf(root: string): Promise<string[]> {
  const { name, type, main, types, exports } = manifestOf(root);
  const targets = Object.entries({ main, types, ...exports }).flatMap(([entry, target]) =>
    Object.entries(typeof target === 'string' ? { default: target } : target).map(([condition, file]) => ({
      what: `entry ${entry} ${condition}`,
      file,
    })),
  );
  const module = (await import(pathToFileURL(join(root, main)).href)) as object;
  return [
    `${type} ${name}`,
    ...readdirSync(root).map((file) => `file ${file}`),
    ...targets.filter(({ file }) => existsSync(join(root, file))).map(({ what }) => what),
    ...Object.keys(module).map((exported) => `name ${exported}`),
  ];
}
