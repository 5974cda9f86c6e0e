import { createHash } from 'node:crypto';
import { readdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import type { Browser, BrowserContextOptions, Page } from 'playwright-core';
import { systemClock as clock } from '../../src/base/clock.ts';
import { systemRandom as random } from '../../src/base/random.ts';
import { type KeyedCertificate, makeCa, makeLeaf } from '../../src/cli/cert/x509.ts';
import { type AllocConfig, type GatewayConfig, parseConfig } from '../../src/config/config.ts';
import { ConsoleHandler } from '../../src/console/handler.ts';
import { Monitor } from '../../src/console/overview.ts';
import { serveAlloc } from '../../src/daemon/alloc.ts';
import { serveGateway } from '../../src/daemon/gateway.ts';
import type { ProcessContext, Running } from '../../src/daemon/process.ts';
import { serveStore } from '../../src/daemon/store.ts';
import type { Role } from '../../src/rpc/auth/access.ts';
import { AdminServer } from '../../src/telemetry/admin-server.ts';
import { LogThreshold } from '../../src/telemetry/log-level.ts';
import { freePorts } from '../harness/ports.ts';
import { launchChromium } from '../harness/processes/chromium.ts';
import { projectRoot } from '../harness/project-root.ts';
import { sampleOf } from '../harness/fixtures/console.ts';
import { type DevCluster, startDevCluster } from '../harness/cluster/dev-cluster.ts';
import { skip } from '../harness/skip.ts';
import { creating } from '../harness/fixtures/creating.ts';
import '../harness/built-package.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';
import { runProgram } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';

const MARKUP = '<img src=x><b>bold</b>';
const fail = (error: unknown): never => expect.fail(String(error));

describe("the console's files", () => {
  it("stay under 150 KB, with the runbooks and uPlot's licence", () => {
    const folder = join(projectRoot, 'dist', 'src', 'console', 'page');
    expect(readdirSync(folder)).to.include('uplot-license.txt');
    expect(readdirSync(folder).reduce((sum, name) => sum + statSync(join(folder, name)).size, 0)).to.be.below(150_000);
  });
});

describe('the console in a browser', function () {
  this.timeout(90_000);
  let browser: Browser | undefined;
  let page: Page;
  /** The page's errors, and its requests to other origins. */
  let complaints: string[] = [];

  async function open(url: string, options: BrowserContextOptions = {}): Promise<void> {
    complaints = [];
    page = await browser!.newPage(options);
    page.on('pageerror', (error) => complaints.push(error.message));
    page.on('console', (message) => message.type() === 'error' && complaints.push(message.text()));
    page.on('request', (request) => {
      if (!request.isNavigationRequest() && new URL(request.url()).origin !== new URL(page.url()).origin)
        complaints.push(request.url());
    });
    await page.goto(url);
  }
  const sees = (selector: string, hasText: string | RegExp): Promise<void> =>
    page.locator(selector, { hasText }).first().waitFor();
  const press = (name: string): Promise<void> => page.getByRole('button', { name }).click();

  async function tabTo(selector: string): Promise<void> {
    for (let count = 0; (await page.locator(`${selector}:focus`).count()) === 0; count += 1) {
      expect(count, `presses of Tab to reach ${selector}`).to.be.below(40);
      await page.keyboard.press('Tab');
    }
  }

  before(async function () {
    browser = await launchChromium();
    if (browser !== undefined) return;
    skip(this, 'chromium is not installed');
  });
  afterEach(() => page.close());
  after(() => browser?.close());

  describe('of a dev cluster', () => {
    let cluster: DevCluster;
    before(async () => {
      cluster = await startDevCluster();
    });
    after(() => cluster.stop());

    it('opens from the HTTP address, and allocates numbers using only the keyboard', async () => {
      await open(`http://${cluster.httpAddress}/`);
      expect(page.url()).to.equal(cluster.consoleUrl);
      await sees('#health', 'healthy');
      await tabTo('#take input');
      await page.keyboard.press('Enter');
      await sees('#taken li', /^1uid 42/);
      for (const key of ['Shift+Tab', 'k', 'Tab']) await page.keyboard.press(key);
      await page.keyboard.insertText(MARKUP);
      await page.keyboard.press('Enter');
      await sees('#taken li', `1key "${MARKUP}"`);
      expect(complaints).to.deep.equal([]);
      await page.selectOption('#take select', 'uid');
      await press('Next');
      await sees('#taken .bad', 'uid');
    });

    it("links to each node's read-only console", async () => {
      await open(cluster.consoleUrl);
      await page.getByRole('link', { name: 'alloc-2' }).click();
      await sees('#summary', 'AllocSvr alloc-2 only');
      expect(await page.locator('#allocs tbody tr').count()).to.equal(1);
      await page.getByRole('link', { name: 'store-3' }).click();
      await sees('#summary', 'Every uid is served · 1 of 3 stores may fail');
      await sees('#decisions', 'assign');
      expect(await page.getByRole('button').allInnerTexts()).to.deep.equal(['Find owner']);
      expect((await fetch(`${page.url()}api/kill?node=alloc-1`, { method: 'POST' })).status).to.equal(404);
      expect(complaints).to.deep.equal([]);
    });

    it('shows a kill, a pause and their takeovers, with no violation', async () => {
      await open(cluster.consoleUrl);
      await press('Start load');
      await sees('#numbersPerSecond .big', /^[1-9]/);
      await sees('#latencyP99Ms .big', /\dms/);
      const kill = page.locator('[aria-label="kill -9 alloc-1"]');
      await kill.press('Enter');
      await sees('#decisions', 'reported dead: alloc-1');
      await sees('#allocs tr', 'alloc-1active');
      expect(await kill.and(page.locator(':focus')).count(), 'the focus survives refreshes').to.equal(1);
      await press('pause alloc-2');
      await sees('#legend', 'not served');
      await sees('#allocs tr', 'alloc-2paused0%');
      await press('resume alloc-2');
      await sees('#health', 'healthy');
      await press('Stop load');
      await sees('#checked', 'numbers checked');
      await sees('#checker', /^Repeats0Order violations0F/);
      expect(complaints).to.deep.equal([]);
    });

    it("shows 'unavailable' and 100 % errors while the stores have lost their quorum", async () => {
      await open(cluster.consoleUrl);
      await press('Start load');
      await sees('#errorRate .big', /^[\d.]+%/);
      for (const name of ['store-1', 'store-2']) await press(`pause ${name}`);
      await sees('#health', 'unavailable');
      await sees('#errorRate .bad', '100');
      await sees('#latencyP99Ms .big', 'unknown');
      await sees('#checker .bad', /[1-9]/);
      await page.locator('#checker:not(:has(.ok))').waitFor();
      await sees('#problems li:nth-child(6)', 'holds no lease');
      for (const name of ['store-1', 'store-2']) await press(`resume ${name}`);
      await press('Stop load');
      await sees('#health', 'healthy');
      expect(complaints).to.deep.equal([]);
    });

    it('says in the header that no AllocSvr is spare, and hides the previous number while a call waits', async () => {
      await open(cluster.consoleUrl);
      await press('Next');
      await sees('#taken b', /\d/);
      await cluster.seqctl('alloc', 'drain', 'alloc-1', '--yes');
      await sees('#health.warn', 'reduced redundancy');
      await cluster.seqctl('alloc', 'drain', 'alloc-2', '--yes');
      await sees('#health.warn', 'no redundancy');
      await press('pause alloc-3');
      await sees('#allocs tr', 'alloc-3paused');
      await press('Next');
      await sees('#taken li', /^Waiting for a number…$/);
      await press('resume alloc-3');
      for (const name of ['alloc-1', 'alloc-2']) await cluster.seqctl('alloc', 'resume', name);
      await sees('#health.ok', 'healthy');
    });

    for (const width of [1280, 900, 360])
      it(`keeps the buttons in place through a lost quorum, and spares the survivor, at ${width} pixels`, async () => {
        await open(cluster.consoleUrl, { viewport: { width, height: 800 } });
        await sees('#health', 'healthy');
        await page.evaluate(`{
          const topOf = (button) => Math.round(button.getBoundingClientRect().top + scrollY);
          const note = () => layouts.add([...document.querySelectorAll('td button')].map(topOf).join());
          window.layouts = new Set();
          note();
          new MutationObserver(note).observe(document.body, { subtree: true, childList: true, attributes: true });
        }`);
        for (const name of ['store-1', 'store-2']) await press(`pause ${name}`);
        await sees('#health', 'unavailable');
        await sees('#stores tr:has-text("store-3") .pill.none', 'no leader');
        for (const name of ['store-1', 'store-2']) await press(`resume ${name}`);
        await sees('#health', 'healthy');
        const layouts = await page.evaluate<string[]>('[...layouts]');
        expect(layouts, layouts.join('\n')).to.have.length(1);
      });

    it('follows a takeover under a resting pointer, and for a uid and a key that were looked up', async () => {
      await open(cluster.consoleUrl);
      await sees('#health.ok', 'healthy');
      const lookUp = async (kind: string, name: string): Promise<void> => {
        await page.selectOption('#look-up select', kind);
        await page.fill('#look-up input', name);
        await page.keyboard.press('Enter');
      };
      await lookUp('uid', 'x');
      await sees('#found .bad', "got 'x'");
      await lookUp('key', MARKUP);
      await sees('#found', new RegExp(`^key "${MARKUP}" is in section [\\d,]+: alloc-\\d$`));
      await lookUp('uid', ' 0 ');
      await sees('#found', /^uid 0 is in section 0: alloc-\d$/);
      await page.hover('#uids', { position: { x: 0, y: 20 } });
      const owner = await page.innerText('#found b');
      await sees('#pointed', owner);
      await cluster.seqctl('alloc', 'drain', owner, '--yes');
      for (const label of ['#found', '#pointed']) await sees(label, new RegExp(`: (?!${owner})alloc-\\d$`));
      await cluster.seqctl('alloc', 'resume', owner);
    });

    it('shows the whole legend, every button and a long error at 320 pixels', async () => {
      await open(cluster.consoleUrl, { viewport: { width: 320, height: 640 } });
      await sees('#health.ok', 'healthy');
      await page.fill('#take input', 'x'.repeat(60));
      await press('Next');
      await sees('#taken .bad', 'uid');
      const cut = await page.evaluate(`[...document.querySelectorAll('#legend li, main button, #taken .bad')]
        .filter((part) => {
          const own = part.getBoundingClientRect();
          const box = part.closest('.scroll, #legend, #taken li, .card').getBoundingClientRect();
          return own.left < box.left || own.right > box.right || own.top < box.top || own.bottom > box.bottom;
        })
        .map((part) => part.textContent)`);
      expect(cut).to.deep.equal([]);
      expect(await page.evaluate('document.documentElement.scrollWidth')).to.equal(320);
    });

    it("names the manual's pages to which a runbook refers", async () => {
      await open(`${cluster.consoleUrl}#seqsvrstoredown`);
      await sees('#runbook p', 'a dead disk (docs/operations/recovery.md#a-dead-disk)');
    });

    it('shows a paused arbiter with its reason and runbook on a phone, as seqctl top does', async () => {
      await cluster.seqctl('arbiter', 'pause', '--yes', '--reason', MARKUP);
      await open(cluster.consoleUrl, { viewport: { width: 360, height: 740 }, colorScheme: 'dark' });
      await sees('#checks', MARKUP);
      await sees('#decisions', MARKUP);
      expect(await page.evaluate('document.documentElement.scrollWidth')).to.equal(360);
      await page.getByRole('link', { name: 'Runbook: Arbiter' }).press('Enter');
      await sees('#runbook code', 'arbiter resume');
      await page.goBack();
      await page.locator('#runbook').waitFor({ state: 'hidden' });
      await sees('#checks li', /Redundancyno takeover while paused/);
      expect(complaints).to.deep.equal([]);
      const { out, talk } = await cluster.seqctl('top');
      expect(out + talk)
        .to.match(/^warn +Arbiter +paused for/m)
        .and.match(/^numbers\/s \d/m)
        .and.include(MARKUP);
    });
  });

  it('says that a single node has no cluster, and shows no runbook once it has one', async () => {
    const port = await freeServePort();
    const node = new ServedNode(['serve', '--data', temporaryFolder(), '--port', `${port}`], { staysEmpty: true });
    try {
      await node.logged('adminListening');
      await open(`http://127.0.0.1:${port + SERVE_OFFSETS.admin}/`);
      await sees('#health', 'no cluster');
      await sees('#notice', 'seqctl cluster create');
      await runProgram(PROGRAM, ['cluster', 'create', '--yes', '--endpoints', `127.0.0.1:${port}`]);
      await sees('#health.ok', 'healthy');
      expect(await page.getByRole('link', { name: 'Runbook' }).count()).to.equal(0);
    } finally {
      await node.stop('SIGKILL');
    }
  });

  it("renders 42,950 ranges and 300 AllocSvrs, and shows 'disconnected' when its node stops", async () => {
    const owners = Array.from({ length: 42_950 }, (_, section) => section % 300);
    let sample = sampleOf({ allocCount: 300, owners, status: { version: MARKUP } });
    const monitor = new Monitor(clock, async () => sample);
    const server = await AdminServer.startConsole({
      address: '127.0.0.1:0',
      clock,
      console: new ConsoleHandler({ overview: () => monitor.overview(), table: () => monitor.table() }),
      onBug: fail,
    });
    try {
      await open(`http://${server.address}/`);
      await sees('#allocs tr:nth-child(300)', MARKUP);
      sample = sampleOf({ allocCount: 300, owners, silent: ['a277'] });
      await sees('#allocs tbody tr:nth-child(277)', 'a277unreachable');
      expect(await page.locator('*').count()).to.be.below(5_000);
      await page.getByLabel('Filter AllocSvrs').fill('a29');
      expect(await page.locator('#allocs tbody tr').count()).to.equal(11);
      expect(complaints).to.deep.equal([]);
    } finally {
      await server.close();
    }
    await sees('#health', 'disconnected');
    await sees('#stableLagMs .big', 'unknown');
  });

  it('counts the counters that plain numbers hold back, in the singular and the plural', async () => {
    let plainHeldCount = 1;
    const sample = () => sampleOf({ allocCount: 1, owners: [0], vitals: { stableLagMs: 0, plainHeldCount } });
    const monitor = new Monitor(clock, async () => sample());
    const handler = new ConsoleHandler({ overview: () => monitor.overview(), table: () => monitor.table() });
    const server = await AdminServer.startConsole({ address: '127.0.0.1:0', clock, console: handler, onBug: fail });
    try {
      await open(`http://${server.address}/`);
      await sees('#plainHeldCount .big', /\b1counter$/);
      plainHeldCount = 2;
      await sees('#plainHeldCount .big', /\b2counters$/);
    } finally {
      await server.close();
    }
  });

  describe('of a cluster with TLS', () => {
    let cluster: Awaited<ReturnType<typeof startSecureCluster>>;
    before(async () => {
      cluster = await startSecureCluster();
    });
    after(() => cluster.stop());

    it("asks once for a token, and accepts only a monitor's or an admin's", async () => {
      const signIn = async (token: string): Promise<void> => {
        await page.getByLabel('Token').fill(token);
        await press('Sign in');
      };
      await open(cluster.storeOrigin, { ignoreHTTPSErrors: true });
      await signIn('mistyped');
      await sees('#notice', 'does not know that token');
      await signIn('token-of-client');
      await sees('#notice', 'it requires the role admin or monitor');
      await signIn('token-of-monitor');
      await sees('#allocs', 'a1active');
      await page.reload();
      await sees('#checks', 'a1 listen: 29 days left');
      await sees('#gateways tr', /g1up.*http/);
      await cluster.stopGateway();
      await page.locator('#gateways').waitFor({ state: 'hidden' });
    });

    it("accepts a monitor's client certificate instead of a token", async () => {
      const { allocOrigin: origin, monitor } = cluster;
      await open(origin, {
        ignoreHTTPSErrors: true,
        clientCertificates: [{ origin, cert: Buffer.from(monitor.cert), key: Buffer.from(monitor.key) }],
      });
      await sees('#summary', 'AllocSvr a1 only');
      expect(await page.getByRole('link', { name: 's1' }).getAttribute('href')).to.equal(
        `//${new URL(cluster.storeOrigin).host}/console/`,
      );
    });
  });
});

/** Runs one store, one AllocSvr and one gateway in this process. */
async function startSecureCluster() {
  const folder = temporaryFolder();
  const save = (text: string): string => {
    const path = join(folder, random.id128());
    writeFileSync(path, text, { mode: 0o600 });
    return path;
  };
  const validity = { fromMs: Date.now() - 60_000, toMs: Date.now() + 30 * 86_400_000 };
  const [callers, peers] = await Promise.all([
    makeCa({ name: 'callers', validity, random }),
    makeCa({ name: 'peers', validity, random }),
  ]);
  const leaf = (role: Role, name: string, ca = callers): Promise<KeyedCertificate> =>
    makeLeaf({ ca, principal: { role, name }, hosts: ['127.0.0.1'], isServer: role !== 'monitor', validity, random });
  const files = ({ cert, key }: KeyedCertificate, ca = callers): object => ({
    cert: save(cert),
    key: save(key),
    ca: save(ca.cert),
  });
  const tokens = save(
    ['client', 'monitor']
      .map((role) => `${createHash('sha256').update(`token-of-${role}`).digest('hex')} ${role} ${role}\n`)
      .join(''),
  );
  const [listen, peerListen, storeAdmin, allocAdmin] = (await freePorts(4)).map((port) => `127.0.0.1:${port}`);
  const members = [{ id: 1, name: 's1', address: listen, peerAddress: peerListen }];
  const tls = { ...files(await leaf('store', 's1')), tokens, peer: files(await leaf('store', 's1', peers), peers) };
  const configs = [
    {
      role: 'store',
      name: 's1',
      cluster: 'c'.repeat(32),
      nodeId: 1,
      dataDir: join(folder, 's1'),
      listen,
      peerListen,
      adminListen: storeAdmin,
      members,
      tls,
    },
    {
      role: 'alloc',
      name: 'a1',
      listen: '127.0.0.1:0',
      stores: [listen],
      adminListen: allocAdmin,
      tls: files(await leaf('alloc', 'a1')),
    },
  ].map((config) => parseConfig(JSON.stringify(config), 'node.yaml'));
  const log: ProcessContext['log'] = { write: () => undefined, component: () => log };
  const context = { clock, random, log, logThreshold: new LogThreshold({ level: 'info', clock }), fail };
  const running: Running[] = [];
  for (const config of configs)
    running.unshift(
      await (config.role === 'store'
        ? serveStore(config, creating(context))
        : serveAlloc(config as AllocConfig, context)),
    );
  const gateway = {
    role: 'gateway',
    name: 'g1',
    httpListen: '127.0.0.1:0',
    endpoints: [listen],
    tls: files(await leaf('gateway', 'g1')),
  };
  running.unshift(await serveGateway(parseConfig(JSON.stringify(gateway), 'node.yaml') as GatewayConfig, context));
  const stopGateway = () => running.shift()?.stop();
  const stop = async (): Promise<void> => {
    for (const node of running) await node.stop();
  };
  return {
    storeOrigin: `https://${storeAdmin}`,
    allocOrigin: `https://${allocAdmin}`,
    monitor: await leaf('monitor', 'ada'),
    stopGateway,
    stop,
  };
}
