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

/** The pages that messages, help texts and unit files of a release name. */
const RELEASED_PATHS = [
  'OPERATIONS.md',
  'SECURITY.md',
  ...['client', 'history-format', 'migration', 'runbooks'].map((name) => `docs/${name}.md`),
];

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

  it('keeps every page that a release names', () => {
    expect(MANUAL).to.include.members(RELEASED_PATHS);
  });

  it('keeps the anchors whose links the previous release prints, and no other HTML anchor', async function () {
    this.timeout(60_000);
    const { version, commit } = PREVIOUS_RELEASE;
    if (!(await hasCommit('.', commit))) skip(this, `this clone lacks the history of ${version}`);
    const printed = new Set(linksPrintedBy(commit));
    expect(printed).to.include('docs/runbooks.md#seqsvrnoleader');

    const working = PAGES.flatMap((page) => headingsOf(page).map((anchor) => `${page}#${anchor}`));
    const broken = [...printed].filter((link) => !working.includes(link));
    expect(broken, 'keep the anchor of a renamed heading with <a id="..."></a>').to.deep.equal([]);

    const kept = PAGES.flatMap((page) => htmlAnchorsOf(page).map((anchor) => `${page}#${anchor}`));
    const needless = kept.filter((link) => !printed.has(link));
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

/** The links to headings in a release's programs, alerts, dashboards and configs. */
function linksPrintedBy(commit: string): string[] {
  const link = '(docs/[a-z/-]+|[A-Z]+)[.]md#[a-z0-9_-]+';
  const found = execFileSync('git', ['grep', '-IhoE', link, commit, '--', ':!*.md', ':!test'], { encoding: 'utf8' });
  return found.trim().split('\n');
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
  const headings = [...textOf(page).matchAll(/^#+ (.+)$/gm)].map(([, words = '']) =>
    words
      .toLowerCase()
      .replaceAll(/[^\w\- ]/g, '')
      .replaceAll(' ', '-'),
  );
  return [...headings, ...htmlAnchorsOf(page)];
}

function htmlAnchorsOf(page: string): string[] {
  return [...textOf(page).matchAll(/<a id="([^"]+)"/g)].map(([, id = '']) => id);
}

/** The comments in which tests say what they check, such as `// Checks rule 2.` */
function citations(): string[] {
  return globSync('test/**/*.ts').flatMap((file) => readFileSync(file, 'utf8').match(/^ *\/\/ Checks .*/gm) ?? []);
}
