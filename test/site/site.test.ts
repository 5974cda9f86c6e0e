import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { extname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect } from 'chai';
import type { Browser, Page } from 'playwright-core';
import { launchChromium } from '../harness/processes/chromium.ts';
import { run } from '../harness/processes/run.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { eventually } from '../harness/until.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const SITE = join(projectRoot, 'dist', 'site');
const SCREENSHOTS = join(projectRoot, 'dist', 'site-screenshots');
const BUILD_LIMIT_MS = 600_000;
/** A host of many sites serves each below a path. */
const BASE = '/seqsvr/';
const TYPES: Record<string, string> = {
  '.html': 'text/html',
  '.css': 'text/css',
  '.js': 'text/javascript',
  '.svg': 'image/svg+xml',
};
const SEARCHES = {
  'late message': 'docs/late-messages/',
  'message arrived late': 'docs/late-messages/',
  backup: 'docs/operations/backups/',
  unread: 'docs/messenger/',
  OUT_OF_RANGE: 'docs/reference/errors/',
};
/** A name of each API reference, and the address to which the search must lead. */
const API_SEARCHES = {
  SyncRefused: 'api/classes/device.SyncRefused.html',
  writeMany: 'api/classes/client.SeqClient.html#writemany',
  CursorAheadError: 'api/python/seqsvr.html#CursorAheadError',
  sync_many: 'api/python/seqsvr/asyncio.html#Feed.sync_many',
  ErrCursorAhead: 'api/go/#variables',
  CursorAheadException: 'api/java/seqsvr/Follower.CursorAheadException.html',
  addEarly: 'api/java/seqsvr/Follower.html#addEarly(',
};
const API_NAMES = {
  'api/modules/device.html': 'Copy',
  'api/modules/seqsvr_mark.html': 'unprotect',
  'api/classes/client.SeqClient.html': 'writeMany',
  'api/python/seqsvr.html': 'write_many',
  'api/python/seqsvr/asyncio.html': 'sync_many',
  'api/go/': 'Client.WriteMany',
  'api/java/seqsvr/SeqClient.html': 'writeMany',
};

const importScript = (name: string) => import(pathToFileURL(join(projectRoot, 'scripts', 'site', name)).href);

describe('the site', function () {
  this.timeout(60_000);
  let browser: Browser | undefined;
  let server: Server | undefined;
  let root: string;

  before(async function () {
    this.timeout(BUILD_LIMIT_MS);
    browser = (await launchChromium()) ?? skip(this, 'Chromium is not installed');
    server = createServer(({ url = '' }, response) => {
      const path = new URL(url, 'http://site').pathname.replace(/\/$/, '/index.html');
      const file = join(SITE, path.slice(BASE.length));
      if (!path.startsWith(BASE) || !existsSync(file))
        response.writeHead(404, { 'content-type': 'text/html' }).end(readFileSync(join(SITE, '404.html')));
      else response.writeHead(200, { 'content-type': TYPES[extname(file)] ?? 'text/plain' }).end(readFileSync(file));
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    root = `http://127.0.0.1:${(server.address() as AddressInfo).port}${BASE}`;
    const options = { cwd: projectRoot, env: { SITE_URL: root }, limitMs: BUILD_LIMIT_MS };
    await run([process.execPath, 'scripts/site/build.ts'], options);
  });

  after(async () => {
    await browser?.close();
    server?.close();
  });

  for (const [device, width] of [
    ['phone', 390],
    ['desktop', 1_280],
  ] as const) {
    describe(`on a ${device}`, () => {
      let page: Page;
      /** The page's errors, its failed requests, and its requests to other hosts. */
      let complaints: string[];

      const screenshot = (name: string) => page.screenshot({ path: join(SCREENSHOTS, `${device}-${name}.png`) });

      beforeEach(async () => {
        complaints = [];
        page = await browser!.newPage({ viewport: { width, height: 800 } });
        page.on('pageerror', (error) => complaints.push(error.message));
        page.on('response', (response) => response.status() >= 400 && complaints.push(response.url()));
        await page.route(
          ({ href }) => !href.startsWith(root),
          (route) => (complaints.push(route.request().url()), route.abort()),
        );
      });

      afterEach(async () => {
        await page.close();
        expect(complaints).to.deep.equal([]);
      });

      it('groups the pages by task, and is no wider than the screen', async () => {
        await page.goto(root);
        const groups = (await page.locator('.md-tabs__link').allTextContents()).map((text) => text.trim());
        expect(groups.join(', ')).to.equal(
          'Start, Concepts, Guides for applications, Operations, Reference, For contributors',
        );
        expect(await page.evaluate('document.documentElement.scrollWidth')).to.be.at.most(width);
        await screenshot('start');
      });

      it('draws every diagram of the concepts within the screen', async () => {
        const count = readFileSync(join(projectRoot, 'docs/concepts.md'), 'utf8').split('```mermaid').length - 1;
        await page.goto(`${root}docs/concepts/`);
        // The theme replaces each block of code once Mermaid has drawn it.
        const diagrams = page.locator('div.mermaid');
        await diagrams.nth(count - 1).waitFor();
        for (const diagram of await diagrams.all()) {
          const box = (await diagram.boundingBox())!;
          expect([box.height > 150, box.x + box.width <= width]).to.deep.equal([true, true]);
        }
        await diagrams.nth(1).scrollIntoViewIfNeeded();
        await screenshot('diagram');
      });

      for (const [words, wanted] of Object.entries(SEARCHES))
        it(`finds ${wanted} first for "${words}"`, async () => {
          await page.goto(root);
          await page.getByRole('button', { name: 'Search' }).click();
          await page.getByPlaceholder('Search').fill(words);
          const first = page.locator('a[href*="?h="]').first();
          await eventually('the first result fits', async () =>
            expect(await first.getAttribute('href')).to.include(wanted),
          );
          await screenshot(words.replaceAll(' ', '-'));
          await first.click();
          await page.waitForURL(({ pathname }) => pathname === `${BASE}${wanted}`);
        });

      for (const [name, wanted] of Object.entries(API_SEARCHES))
        it(`leads from a search for ${name} to its reference`, async () => {
          const [path, anchor = ''] = wanted.split('#');
          await page.goto(root);
          await page.getByRole('button', { name: 'Search' }).click();
          await page.getByPlaceholder('Search').fill(name);
          const result = page.locator(`a[href*="${path}?h="]${anchor && `[href*="#${anchor}"]`}`).first();
          await result.waitFor({ timeout: 10_000 });
          await screenshot(name);
          await result.click();
          await page.waitForURL(({ pathname, hash }) => `${pathname}${hash}`.startsWith(`${BASE}${wanted}`));
          expect(await page.locator(anchor === '' ? 'body' : ':target').count()).to.equal(1);
        });

      it("follows the system's light or dark mode, also after the first visit", async () => {
        const shows = (scheme: string) =>
          page.locator(`body[data-md-color-scheme="${scheme}"]`).waitFor({ timeout: 5_000 });
        await page.emulateMedia({ colorScheme: 'light' });
        await page.goto(root);
        await shows('default');
        await page.emulateMedia({ colorScheme: 'dark' });
        await shows('slate');
        await screenshot('dark');
        await page.goto('about:blank');
        await page.emulateMedia({ colorScheme: 'light' });
        await page.goto(`${root}docs/concepts/`);
        await shows('default');
      });

      for (const name of ['config', 'metrics', 'events'])
        it(`shows every cell of the reference of ${name} within the screen`, async () => {
          await page.goto(`${root}docs/reference/${name}/`);
          const cells = page.locator('article td');
          await cells.nth(40).scrollIntoViewIfNeeded();
          await screenshot(name);
          const edges = await cells.evaluateAll((all) => all.map((cell) => cell.getBoundingClientRect().right));
          expect(Math.max(...edges)).to.be.at.most(width);
        });

      it('keeps each name in a table on one line', async () => {
        await page.goto(`${root}docs/reference/metrics/`);
        const names = page.locator('td:first-child > code');
        const lineCounts = await names.evaluateAll((all) => all.map((name) => name.getClientRects().length));
        expect([...new Set(lineCounts)]).to.deep.equal([1]);
        await names.first().scrollIntoViewIfNeeded();
        await screenshot('table');
      });

      it('shows the meaning of every error within the screen', async () => {
        await page.goto(`${root}docs/reference/errors/`);
        const box = (await page.getByText('never wraps').boundingBox())!;
        expect([box.width > 300, box.x + box.width <= width]).to.deep.equal([true, true]);
        await screenshot('errors');
      });

      it('leads from a missing address below its path to the first page', async () => {
        await page.goto(`${root}docs/gone/`);
        expect(complaints.splice(0)).to.deep.equal([`${root}docs/gone/`]);
        expect(await page.locator('.md-header a.md-logo').evaluate((link) => link.href)).to.equal(root);
      });

      it('links the guide of each library to its references', async () => {
        const guides = { 'docs/client/': 1, 'clients/python/': 2, 'clients/go/': 1, 'clients/java/': 1 };
        for (const [guide, count] of Object.entries(guides)) {
          await page.goto(`${root}${guide}`);
          expect(await page.locator('article').getByRole('link', { name: 'API reference' }).count(), guide).to.equal(
            count,
          );
        }
      });

      it('has a reference for each library, which leads back to the manual', async () => {
        for (const [path, name] of Object.entries(API_NAMES)) {
          await page.goto(`${root}${path}`);
          expect(await page.locator('body').textContent(), path).to.include(name);
          await screenshot(`api-${path.split('/')[1]}`);
          // The reference for Go is a page of the manual itself.
          if (path.endsWith('.html')) await page.getByRole('link', { name: 'Back to the manual' }).click();
          await page.locator('.md-header').waitFor();
        }
      });
    });
  }
});

describe("the checks of the site's build", () => {
  it('report a link to a missing file or anchor', async () => {
    const folder = temporaryFolder();
    mkdirSync(join(folder, 'page'));
    writeFileSync(join(folder, 'page', 'index.html'), '<h1 id="top">');
    const links = ['page/', 'page/#top', 'page/#gone', 'gone/', 'https://example.org/'];
    writeFileSync(join(folder, 'index.html'), links.map((link) => `<a href="${link}">`).join(''));
    const { brokenLinksIn } = await importScript('links.ts');
    expect(brokenLinksIn(folder)).to.deep.equal(['index.html: page/#gone', 'index.html: gone/']);
  });

  it('report the public names of Go that have no comment', async () => {
    const { goReference } = await importScript('go-reference.ts');
    const variables = 'var (\n\t// A is one.\n\tA = 1\n\tB = 2\n)';
    const text = ['package a', variables, 'type T struct{}\n    T is empty.', 'func (t *T) Run()'].join('\n\n');
    expect(goReference(text).undocumented).to.deep.equal(['B = 2', 'T.Run']);
  });
});
