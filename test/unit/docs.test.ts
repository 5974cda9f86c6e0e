import { execFileSync } from 'node:child_process';
import { existsSync, globSync, readdirSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path/posix';
import { expect } from 'chai';
import { EXCERPT } from '../harness/blocks.ts';
import { hasCommit, PREVIOUS_RELEASE } from '../harness/releases/released.ts';
import { skip } from '../harness/skip.ts';

/** `alloc/node.ts:tryNext`: a file below src and a name in it. */
const PLACE = /`((?:[\w-]+\/)+[\w-]+\.ts):(\w+)`/g;
const TEST_FILE = /`(test\/[\w/.-]+\.ts)`/g;
const CODE_BLOCK = /^ *```[\s\S]*?^ *```/gm;

const MANUAL = ['.', 'docs', ...foldersIn('docs')].flatMap((folder) => pagesIn(folder));
const BESIDE_CODE = [
  'deploy',
  'clients',
  'examples',
  'mark',
  'test',
  'test/sim/corpus',
  ...['clients', 'examples', 'src', 'test'].flatMap(foldersIn),
];
const PAGES = [...MANUAL, ...BESIDE_CODE.flatMap((folder) => pagesIn(folder))];
/** The references that scripts/docs.ts generates are as wide as their tables. */
const GENERATED = new Set(['commands', 'config', 'errors', 'events'].map((name) => `docs/reference/${name}.md`));
const WRITTEN = PAGES.filter((page) => !GENERATED.has(page));

/** The programs, alerts, dashboards and configs that users get. */
const SHIPPED = ['src', 'deploy', 'clients', 'examples', 'mark', ':!*.md'];
/** `PAGE`, `PAGE#anchor` or `"Heading" in PAGE`. Other projects' pages are in a folder `doc`. */
const ADDRESS = /(?:"([\w `]+)" in )?(?<![\w-]|doc\/)((?:docs\/[a-z/-]+|[A-Z]+|[a-z-]+)\.md)\b(#[\w-]+)?/g;
/** The addresses that programs put together from a page and a heading. */
const COMPOSED = [
  {
    page: 'docs/late-messages.md',
    heading: /: '([a-z]+(?:-[a-z]+){3,})',/g,
    paths: ['src/cli/seq/verdict.ts', 'src/client/delay-warnings.ts'],
  },
  { page: 'docs/operations/recovery.md', heading: /seeManual\('(.+?)'\)/g, paths: ['src/admin', 'src/cli'] },
];
/** Releases before the previous one name this page too. */
const OLDER_ADDRESSES = ['docs/client.md'];

describe('documents', () => {
  for (const [page, least] of [
    ['ARCHITECTURE.md', 40],
    ['docs/internals/rules.md', 8],
    ['docs/internals/decisions.md', 6],
    ['docs/reference/compatibility.md', 12],
  ] as const) {
    it(`${page} names files and functions that exist`, () => {
      const places = [...readFileSync(page, 'utf8').matchAll(PLACE)];
      expect(places.length).to.be.greaterThan(least - 1);
      for (const [place, file = '', name = ''] of places) {
        expect(existsSync(`src/${file}`), `${place}: no such file`).to.equal(true);
        expect(readFileSync(`src/${file}`, 'utf8'), `${place}: no such name`).to.match(new RegExp(`\\b${name}\\b`));
      }
    });
  }

  it('names only test files that exist', () => {
    const named = PAGES.flatMap((page) => [...textOf(page).matchAll(TEST_FILE)].map(([, file = '']) => file));
    expect(named.length).to.be.above(50);
    expect(named.filter((file) => !existsSync(file))).to.deep.equal([]);
  });

  for (const [kind, page, entry] of [
    ['invariant', 'rules', /^(\d)\. /gm],
    ['rule', 'rules', /^\*\*(\d+a?)\. /gm],
    ['Raft hazard', 'raft-hazards', /^\*\*(\d+)\. /gm],
  ] as const) {
    it(`lists each ${kind} once, and exactly those that the tests cite`, () => {
      const listed = [...readFileSync(`docs/internals/${page}.md`, 'utf8').matchAll(entry)].map(([, number]) => number);
      const cited = citations().flatMap((line) => [...line.matchAll(new RegExp(`${kind} (\\d+a?)`, 'g'))]);
      expect(listed.length).to.be.above(6);
      expect(listed).to.have.members([...new Set(cited.map(([, number]) => number))]);
    });
  }

  it('links to files and headings that exist', () => {
    let count = 0;
    for (const page of PAGES) {
      for (const [, target = ''] of textOf(page).matchAll(/\]\((?!https?:)([^)\s]+)\)/g)) {
        const [path = '', heading] = target.split('#');
        const file = path === '' ? page : join(dirname(page), path);
        expect(existsSync(file), `${page} links to ${target}`).to.equal(true);
        if (heading !== undefined) expect(headingsOf(file), `${page} links to ${target}`).to.include(heading);
        count++;
      }
    }
    expect(count).to.be.greaterThan(90);
  });

  it('prints excerpts as their files have them', () => {
    const trim = (code: string) => code.replaceAll(/^[ \t]+/gm, '');
    const excerpts = PAGES.flatMap((page) => [...readFileSync(page, 'utf8').matchAll(EXCERPT)]);
    expect(excerpts.length).to.be.above(1);
    for (const [, file = '', code = ''] of excerpts)
      for (const paragraph of code.split('\n\n'))
        expect(trim(readFileSync(file, 'utf8')), file).to.include(trim(paragraph));
  });

  it('keeps lines under 200 columns', () => {
    const long = WRITTEN.flatMap((page) => {
      const lines = readFileSync(page, 'utf8').split('\n');
      return lines.flatMap(({ length }, at) => (length < 200 ? [] : [`${page}:${at + 1}: ${length} columns`]));
    });
    expect(long).to.deep.equal([]);
  });

  it('has every page and heading that a program, alert or dashboard names', async function () {
    if (!(await hasCommit('.', 'HEAD'))) skip(this, 'this is not a Git clone');
    const named = addressesIn();
    expect(named).to.include.members([
      'docs/operations/sizing.md',
      'docs/operations/recovery.md#lost-majority-quorum-loss',
      'docs/mark.md#a-mark-above-its-counter',
      'docs/late-messages.md#the-service-is-down',
    ]);
    expect(missingAmong([...named, ...OLDER_ADDRESSES])).to.deep.equal([]);
  });

  it('keeps every page and heading that the previous release names, and no other HTML anchor', async function () {
    this.timeout(60_000);
    const { version, commit } = PREVIOUS_RELEASE;
    if (!(await hasCommit('.', commit))) skip(this, `this clone lacks the history of ${version}`);
    const named = addressesIn(commit);
    expect(named).to.include('docs/runbooks.md#seqsvrnoleader');
    expect(missingAmong(named), 'keep the anchor of a renamed heading with <a id="..."></a>').to.deep.equal([]);

    const kept = PAGES.flatMap((page) => htmlAnchorsOf(page).map((anchor) => `${page}#${anchor}`));
    const needless = kept.filter((link) => !named.includes(link));
    expect(needless, 'link to the heading instead').to.deep.equal([]);
  });

  it('has every page in the index', () => {
    const links = [...textOf('docs/README.md').matchAll(/\]\(([^)#]+)/g)].map(([, path]) => join('docs', path!));
    expect(MANUAL.filter((page) => !links.includes(page))).to.have.members(['docs/README.md']);
  });

  it('has every example in the index of examples', () => {
    const index = textOf('examples/README.md');
    for (const folder of foldersIn('examples')) expect(index).to.include(`](${basename(folder)}/README.md)`);
  });

  it("has every page in the site's navigation", () => {
    const listed = [...readFileSync('mkdocs.yml', 'utf8').matchAll(/ ((?!api\/)[\w/-]+\.md)$/gm)].map(
      ([, page]) => page,
    );
    expect(listed).to.have.members([...new Set(PAGES)]);
  });

  it('names every script in the pages for contributors', () => {
    const contributing = ['CONTRIBUTING.md', 'docs/internals/releasing.md', 'test/README.md']
      .map((page) => readFileSync(page, 'utf8'))
      .join('\n');
    const { scripts } = JSON.parse(readFileSync('package.json', 'utf8'));
    // `npm start` is README's, and npm itself calls `prepack` and `prepare`.
    for (const script of Object.keys(scripts).filter((name) => !['start', 'test', 'prepack', 'prepare'].includes(name)))
      expect(contributing, `no page names npm run ${script}`).to.match(
        new RegExp(`npm run (--silent )?${script}(?![\\w:-])`),
      );
  });

  it('the generated pages are up to date (scripts/docs.ts --check)', () => {
    execFileSync(process.execPath, ['scripts/docs.ts', '--check'], { stdio: 'pipe' });
  });
});

/** The pages and headings that the shipped files name, in a commit or else in the working tree. */
function addressesIn(...commit: string[]): string[] {
  const grep = ['grep', '-IhE', String.raw`[.]md|seeManual|'[a-z]+(-[a-z]+){3}`, ...commit, '--'];
  const find = (pattern: RegExp, paths: readonly string[]) => [
    ...execFileSync('git', [...grep, ...paths], { encoding: 'utf8' }).matchAll(pattern),
  ];
  const whole = find(ADDRESS, SHIPPED).map(([, heading, page = '', anchor = '']) => {
    // The mark's SQL leaves out the folder, to keep its messages short.
    const path = /^(docs\/|[A-Z])/.test(page) ? page : `docs/${page}`;
    return heading === undefined ? `${path}${anchor}` : `${path}#${anchorOf(heading)}`;
  });
  const parts = COMPOSED.flatMap(({ page, heading, paths }) =>
    find(heading, paths).map(([, words = '']) => `${page}#${anchorOf(words)}`),
  );
  return [...new Set([...whole, ...parts])];
}

function missingAmong(addresses: readonly string[]): string[] {
  const working = new Set(PAGES.flatMap((page) => [page, ...headingsOf(page).map((anchor) => `${page}#${anchor}`)]));
  return addresses.filter((address) => !working.has(address));
}

function foldersIn(folder: string): string[] {
  return readdirSync(folder, { withFileTypes: true })
    .filter((entry) => entry.isDirectory())
    .map(({ name }) => join(folder, name));
}

function pagesIn(folder: string): string[] {
  return readdirSync(folder)
    .filter((name) => name.endsWith('.md'))
    .map((name) => join(folder, name));
}

/** Without blocks of code, in which brackets mean other things. */
function textOf(page: string): string {
  return readFileSync(page, 'utf8').replaceAll(CODE_BLOCK, '');
}

/** What a link may say after its `#`: headings as GitHub spells them, and anchors. */
function headingsOf(page: string): string[] {
  const headings = [...textOf(page).matchAll(/^#+ (.+)$/gm)].map(([, words = '']) => anchorOf(words));
  return [...headings, ...htmlAnchorsOf(page)];
}

function anchorOf(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/[^\w\- ]/g, '')
    .replaceAll(' ', '-');
}

function htmlAnchorsOf(page: string): string[] {
  return [...textOf(page).matchAll(/<a id="([^"]+)"/g)].map(([, id = '']) => id);
}

/** The comments in which tests say what they check, such as `// Checks rule 2.` */
function citations(): string[] {
  return globSync('test/**/*.ts').flatMap((file) => readFileSync(file, 'utf8').match(/^ *\/\/ Checks .*/gm) ?? []);
}
