// `npm run site` builds the manual and the API references as a static site in dist/site. It fails on a broken link.
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { dirname, extname, join, posix, sep } from 'node:path';
import { API_FOLDER, makeApiDocs } from '../api-docs.ts';
import { addApiNamesToSearch } from './api-names.ts';
import { brokenLinksIn } from './links.ts';
import { adaptPage } from './markdown.ts';
import { runNpm, runPython } from './tools.ts';

const CONFIG = 'mkdocs.yml';
const SOURCE = join('dist', 'site-source');
const PAGES = join(SOURCE, 'pages');
const SITE = join('dist', 'site');
/** Without its own copy, the theme would load Mermaid from another host. */
const MERMAID = { package: '@mermaid-js/tiny@12.4.0', file: '@mermaid-js/tiny/dist/mermaid.tiny.js' };
const IMAGE = /\.(png|svg)$/;
/** The changelog and the pages of source files would crowd out those of the manual. */
const NOT_SEARCHED = '---\nsearch:\n  exclude: true\n---\n\n';
/** The references exist only in the site, so the guides get their links here. */
const API_LINKS: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  'docs/client.md': { 'API reference': 'api/index.html' },
  'clients/python/README.md': {
    'API reference': 'api/python/seqsvr.html',
    'API reference for asyncio': 'api/python/seqsvr/asyncio.html',
  },
  'clients/go/README.md': { 'API reference': 'api/go/README.md' },
  'clients/java/README.md': { 'API reference': 'api/java/seqsvr/package-summary.html' },
};
const BACK_LINK_STYLE =
  'position: fixed; right: 12px; bottom: 12px; z-index: 99; padding: 6px 12px; border-radius: 6px; ' +
  'background: #4051b5; color: #fff; font: 14px sans-serif; text-decoration: none';

buildSite();

function buildSite(): void {
  makeApiDocs({ needsAll: true });
  for (const folder of [SOURCE, SITE]) rmSync(folder, { recursive: true, force: true });
  copyApiReferences();
  cpSync(CONFIG, join(SOURCE, CONFIG));
  cpSync(join('scripts', 'site', 'style.css'), join(PAGES, 'assets', 'style.css'));
  // Some web servers send an .mjs file with a type that browsers refuse.
  cpSync(join('scripts', 'site', 'tables.mjs'), join(PAGES, 'assets', 'tables.js'));
  cpSync(fetchMermaid(), join(PAGES, 'assets', 'mermaid.js'));
  for (const [, page = ''] of readFileSync(CONFIG, 'utf8').matchAll(/ ((?!api\/)[\w/-]+\.md)$/gm)) copyPage(page);
  runPython(['-m', 'zensical', 'build', '--strict', '--config-file', join(SOURCE, CONFIG)]);
  renameSync(join(SOURCE, 'site'), SITE);
  addApiNamesToSearch(SITE);
  const broken = brokenLinksIn(SITE);
  if (broken.length > 0) throw new Error(`the site has broken links:\n${broken.join('\n')}`);
  console.log(`the site is in ${SITE}; to read it, run: python3 -m http.server --bind 127.0.0.1 --directory ${SITE}`);
}

/** The generators write sites of their own, so each of their pages gets a link back to the manual. */
function copyApiReferences(): void {
  const folder = join(PAGES, 'api');
  cpSync(API_FOLDER, folder, { recursive: true });
  for (const name of readdirSync(folder, { recursive: true, encoding: 'utf8' }).filter((each) =>
    each.endsWith('.html'),
  )) {
    const link = `<a href="${'../'.repeat(name.split(sep).length)}" style="${BACK_LINK_STYLE}">Back to the manual</a>`;
    writeFileSync(join(folder, name), readFileSync(join(folder, name), 'utf8').replace('</body>', `${link}</body>`));
  }
}

function copyPage(page: string): void {
  const relink = (link: string): string => {
    const [path = '', anchor] = link.split('#');
    if (path === '' || /^\w+:/.test(path)) return link;
    const target = copyTarget(posix.join(posix.dirname(page), path).replace(/\/$/, ''));
    return (
      posix.relative(posix.dirname(page), target) + (anchor !== undefined && path.endsWith('.md') ? `#${anchor}` : '')
    );
  };
  const text = withApiLinks(page, adaptPage(readFileSync(page, 'utf8'), relink));
  write(page, (page === 'CHANGELOG.md' ? NOT_SEARCHED : '') + text);
}

function withApiLinks(page: string, text: string): string {
  const links = Object.entries(API_LINKS[page] ?? {}).map(
    ([title, target]) => `[${title}](${posix.relative(posix.dirname(page), target)})`,
  );
  return links.length === 0 ? text : text.replace(/^# .*\n/m, (heading) => `${heading}\n${links.join(' · ')}\n`);
}

/** Returns where the site has what a link names. A source file or a folder gets a page that shows it. */
function copyTarget(path: string): string {
  if (path.endsWith('.md')) return path;
  if (existsSync(join(path, 'README.md'))) return posix.join(path, 'README.md');
  if (IMAGE.test(path)) return write(path, readFileSync(path));
  const text = statSync(path).isDirectory() ? `${readdirSync(path).join('\n')}\n` : readFileSync(path, 'utf8');
  const fence = '`'.repeat(6);
  const page = `${NOT_SEARCHED}# ${path}\n\n${fence}${extname(path).slice(1)}\n${text}${fence}\n`;
  // The generator skips hidden files and folders.
  return write(`source/${path.replaceAll('.', '-')}.md`, page);
}

function write(path: string, content: string | Buffer): string {
  mkdirSync(dirname(join(PAGES, path)), { recursive: true });
  writeFileSync(join(PAGES, path), content);
  return path;
}

function fetchMermaid(): string {
  const folder = join('node_modules', '.cache', MERMAID.package.replaceAll(/\W/g, '-'));
  const file = join(folder, 'node_modules', MERMAID.file);
  if (!existsSync(file)) runNpm(['install', '--prefix', folder, '--no-save', '--no-audit', MERMAID.package]);
  return file;
}
