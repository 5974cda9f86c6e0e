import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import pg from 'pg';
import type { Browser, BrowserContext, Page } from 'playwright-core';
import { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { freePorts } from '../harness/ports.ts';
import { launchChromium } from '../harness/processes/chromium.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { GuardedProcess } from '../harness/processes/guarded-process.ts';
import { type PostgresServer, startPostgresServer } from '../harness/processes/postgres.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { eventually } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import '../harness/built-package.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const EXAMPLE = join(projectRoot, 'examples', 'inbox-sync', 'main.ts');
const MARKUP = '<img src=x> 你好';
const WRITER_COUNT = 8;
/** The table as release 0.5.0 created it. */
const RELEASED_SCHEMA = `CREATE TABLE inbox_entries (
  uid numeric(20), id text, seq bigint NOT NULL, place bigint NOT NULL, type text NOT NULL, text text NOT NULL,
  PRIMARY KEY (uid, id), UNIQUE (uid, seq))`;

for (const database of ['PostgreSQL', 'a folder']) {
  describe(`examples/inbox-sync in Chromium, with messages in ${database}`, function () {
    this.timeout(180_000);
    const cleanUps: (() => unknown)[] = [];
    let browser: Browser;
    let context: BrowserContext;
    let cluster: TestCluster;
    let client: SeqClient;
    let origin: string;
    let logFile: string;
    let pageErrors: Error[];
    /** Each test has its own inbox. */
    let uid = 0;
    /** The highest number that was acknowledged for the current test's inbox. */
    let lastSeq: bigint;

    before(async function () {
      browser = (await launchChromium()) ?? skip(this, 'chromium is not installed');
      cleanUps.push(() => browser.close());
      const folder = temporaryFolder();
      const args = [EXAMPLE];
      if (database === 'PostgreSQL') {
        const program = findProgram('postgres') ?? skip(this, 'postgres is not installed');
        const postgres = await startPostgresServer(program, folder);
        cleanUps.push(postgres.stop);
        args.push('--postgres', await createReleasedTable(postgres));
      }
      const geometry = { firstUid: 0, lastUid: 599, uidsPerSection: 100 };
      cluster = await TestCluster.start({
        stores: 1,
        allocs: 2,
        storeConfig: { geometry, keySlots: 0, writeTimeout: '2s' },
      });
      cleanUps.push(() => cluster.dispose());
      client = await SeqClient.connect({ endpoints: cluster.endpoints });
      cleanUps.push(() => client.close());
      const [port] = await freePorts(1);
      [origin, logFile] = [`http://127.0.0.1:${port}`, join(folder, 'example.log')];
      args.push('--endpoints', cluster.endpoints.join(), '--browser', String(port));
      const example = new GuardedProcess({ program: process.execPath, args, logFile, signal: 'TERM' });
      cleanUps.push(() => example.stop());
      await eventually('the example is serving', () => expect(example.lastWords()).to.include(`open ${origin}`));
    });

    beforeEach(async () => {
      [uid, lastSeq, pageErrors] = [uid + 1, 0n, []];
      context = await browser.newContext();
      context.on('weberror', (error) => pageErrors.push(error.error()));
    });

    afterEach(async () => {
      await context.close();
      expect(pageErrors).to.deep.equal([]);
    });

    after(async () => {
      for (const cleanUp of cleanUps.reverse()) await cleanUp();
    });

    it('shows in one tab what the other sends, edits and deletes, and continues after the other closes', async () => {
      const [one, other] = [await openTab(), await openTab()];
      const untilShown = (texts: string[]) =>
        eventually('the other tab is updated', async () => expect(await textsOf(other)).to.deep.equal(texts));
      await send(one, 'hello');
      await untilShown(['hello']);
      await edit(one, MARKUP);
      await untilShown([MARKUP]);
      await one.getByRole('button', { name: 'Delete' }).click();
      await untilShown([]);
      await one.close();
      await change('PUT', 'a', 'still here');
      await expectTexts(other, ['still here']);
    });

    it('resumes from its saved cursor, with the edits and deletions that it was away for', async () => {
      const tab = await openTab();
      for (const id of ['a', 'b', 'c']) await change('PUT', id, id);
      await expectTexts(tab, ['a', 'b', 'c']);
      const savedCursor = lastSeq;
      await tab.goto('about:blank');
      await change('PATCH', 'a', 'edited');
      await change('DELETE', 'b');
      // Neither resending a message nor editing a deleted one may undo the edit and the deletion above.
      for (const id of ['a', 'b']) await change('PUT', id, id);
      await change('PATCH', 'b', 'revived');
      const [request] = await Promise.all([tab.waitForRequest(/sync/), tab.goto(`${origin}/?uid=${uid}`)]);
      expect(new URL(request.url()).search).to.include(`resume=r${savedCursor}~`);
      expect(await expectTexts(tab, ['edited', 'c'])).to.deep.equal(['edited', 'c']);
    });

    for (const [title, from, to] of [
      ['a cursor above the counter', /\d+/, String(10n ** 12n)],
      ['a cursor above 2^63', /\d+/, String(2n ** 63n)],
      ['a valid cursor of another database', /~u.*/, '~u00000000'],
    ] as const) {
      it(`discards its messages and starts over from ${title}`, async () => {
        await change('PUT', 'a', 'real');
        const first = await openTab();
        await expectTexts(first, ['real']);
        const { resume } = JSON.parse(await first.evaluate<string>(`sessionStorage.getItem('/sync/${uid}')`));
        const rows = [{ id: 'x', type: 'text', text: 'stale', seq: '1', place: '1' }];
        const state = JSON.stringify({ resume: resume.replace(from, to), rows });
        await context.addInitScript(`if (location.host) sessionStorage.setItem('/sync/${uid}', '${state}')`);
        const tab = await openTab();
        await tab.getByText('real').waitFor();
        await expectTexts(tab, ['real']);
        expect(await tab.locator('#cursor').textContent()).to.equal(String(lastSeq));
      });
    }

    it('edits a long message of several lines without cutting it, and cancels an edit with Escape', async () => {
      const long = `${'a'.repeat(20_000)}\nb`;
      await change('PUT', 'a', long);
      const tab = await openTab();
      await tab.getByRole('button', { name: 'Edit' }).click();
      await tab.keyboard.type('dropped');
      await tab.keyboard.press('Escape');
      await tab.getByRole('button', { name: 'Edit' }).click();
      await tab.keyboard.press('Control+End');
      await change('PUT', 'b', 'meanwhile');
      await tab.getByText('meanwhile').waitFor();
      await tab.keyboard.type('c');
      await tab.getByRole('button', { name: 'Save' }).click();
      await eventually('the edit is stored', async () =>
        expect(await textsOf(tab)).to.deep.equal([`${long}c`, 'meanwhile']),
      );
    });

    it('shows unsent changes as pending, keeps them through a reload, and sends them in order', async () => {
      const tab = await openTab();
      const stored: string[] = [];
      let isDown = true;
      await context.route(/messages/, (route) => {
        if (isDown) return route.fulfill({ status: 502 });
        stored.push(route.request().postData()!);
        return route.continue();
      });
      await send(tab, 'one');
      for (const text of ['older', 'newer']) await edit(tab, text);
      await send(tab, 'two');
      await tab.reload();
      await tab.getByText('two').waitFor();
      expect(await tab.locator('li.pending span, li small').allTextContents()).to.deep.equal([
        'newer',
        'Saving',
        'two',
        'Sending',
      ]);
      isDown = false;
      await eventually('the changes are stored', async () =>
        expect(await textsOf(tab)).to.deep.equal(['newer', 'two']),
      );
      expect(stored).to.deep.equal(['one', 'older', 'newer', 'two']);
    });

    it('keeps the newer text if an attempt of an older edit arrives last', async () => {
      await change('PUT', 'a', 'first');
      const tab = await openTab();
      await expectTexts(tab, ['first']);
      const [older] = await Promise.all([tab.waitForRequest(/messages/), edit(tab, 'older')]);
      await edit(tab, 'newer');
      await eventually('the edits are stored', async () => expect(await textsOf(tab)).to.deep.equal(['newer']));
      await change('PATCH', 'a', 'older', { 'edit-version': (await older.headerValue('edit-version'))! });
      await expectTexts(tab, ['newer']);
    });

    it('deletes one message for a double click, also if the rows move between the clicks', async () => {
      for (const id of ['a', 'b', 'c']) await change('PUT', id, id);
      const tab = await openTab();
      await expectTexts(tab, ['a', 'b', 'c']);
      await tab.getByRole('button', { name: 'Delete' }).last().click();
      await tab.getByText('c', { exact: true }).waitFor({ state: 'detached' });
      await tab.mouse.down({ clickCount: 2 });
      await tab.mouse.up({ clickCount: 2 });
      await send(tab, 'd');
      await eventually('the send is stored', async () => expect(await textsOf(tab)).to.include('d'));
      expect(await textsOf(tab)).to.deep.equal(['a', 'b', 'd']);
    });

    it('shows a refused message as refused, also after a reload, and goes on with the next', async () => {
      const tab = await openTab();
      const refused = database === 'PostgreSQL' ? 'the character \0' : 'x'.repeat(70_000);
      await tab.getByRole('textbox').evaluate((input, value) => Object.assign(input, { value }), refused);
      await tab.getByRole('button', { name: 'Send' }).click();
      await send(tab, 'next');
      await eventually('the send is stored', async () => expect(await textsOf(tab)).to.deep.equal(['next']));
      await tab.reload();
      expect(await tab.locator('li.refused span').textContent()).to.equal(refused);
      expect(await tab.locator('li.refused small').textContent()).to.match(/^Refused: (the database|Content-Length)/);
      await tab.getByRole('button', { name: 'Dismiss' }).click();
      expect(await tab.locator('li').count()).to.equal(1);
    });

    it('goes on after a 502', async () => {
      await context.route(/sync/, (route) => route.fulfill({ status: 502 }), { times: 1 });
      await change('PUT', 'a', 'a');
      await expectTexts(await openTab(), ['a']);
    });

    it('shows that an inbox cannot be followed', async () => {
      const tab = await context.newPage();
      await tab.goto(`${origin}/?uid=600`);
      await tab.getByRole('status').filter({ hasText: 'status 500' }).waitFor();
    });

    it('survives reloads while a server is down, and loses no message', async () => {
      const tab = await openTab();
      const restarted = killServer(1);
      const texts = ['one', 'two', 'three', 'four'];
      for (const text of texts) await tab.reload().then(() => send(tab, text));
      await restarted;
      await eventually('the sends are stored', async () => expect(await textsOf(tab)).to.deep.equal(texts));
    });

    it('changes a group message for all recipients or for none', async () => {
      const statusOf = async (method: string, uids: string, body: string) =>
        (await fetch(`${origin}/inboxes/${uids}/messages/a`, { method, body })).status;
      expect(await statusOf('PUT', '500,501', 'first')).to.equal(200);
      expect(await statusOf('PATCH', '501,500', 'second')).to.equal(200);
      for (const method of ['PATCH', 'DELETE']) expect(await statusOf(method, '500,502', 'third')).to.equal(404);
      for (const recipient of [500, 501]) {
        const { rows } = (await (await fetch(`${origin}/sync/${recipient}`)).json()) as { rows: { text: string }[] };
        expect(rows.map(({ text }) => text)).to.deep.equal(['second']);
      }
    });

    it('keeps two tabs complete through kill -9 of both servers and the AllocSvr, and pages a new tab', async () => {
      const tabs = [await openTab(), await openTab()];
      const faults = new Map([
        [60, () => killServer(1)],
        [140, () => killServer(2)],
        [200, () => cluster.kill(client.owner(uid)!.id)],
      ]);
      const expected: string[] = [];
      const unsent = Array.from({ length: 270 }).keys();
      const writeInTurn = async (): Promise<void> => {
        for (const at of unsent) {
          await faults.get(at)?.();
          await change('PUT', `m${at}`, `sent ${at}`);
          if (at % 3 === 0) await change('PATCH', `m${at}`, `edited ${at}`);
          if (at % 5 === 0) await change('DELETE', `m${at}`);
          else expected.push(at % 3 === 0 ? `edited ${at}` : `sent ${at}`);
        }
      };
      await Promise.all(Array.from({ length: WRITER_COUNT }, writeInTurn));
      const order = await expectTexts(await openTab(), expected);
      for (const tab of tabs)
        expect(await expectTexts(tab, expected), violation('tabs differ in order')).to.deep.equal(order);
    });

    async function openTab(): Promise<Page> {
      const tab = await context.newPage();
      await tab.goto(`${origin}/?uid=${uid}`);
      await tab.getByText('Connected', { exact: true }).waitFor();
      return tab;
    }

    function change(method: string, id: string, body = '', headers = {}): Promise<void> {
      return eventually(`${method} of ${id} succeeds`, async () => {
        const response = await fetch(`${origin}/inboxes/${uid}/messages/${id}`, { method, body, headers });
        const text = await response.text();
        expect(response.status, text).to.equal(200);
        const seq = BigInt((JSON.parse(text) as { seq: string }).seq);
        if (seq > lastSeq) lastSeq = seq;
      });
    }

    /** Waits until the tab's cursor has passed every change, checks its texts, and returns them in its order. */
    async function expectTexts(tab: Page, expected: readonly string[]): Promise<string[]> {
      await tab.waitForFunction(`BigInt(document.querySelector('#cursor').textContent) >= ${lastSeq}n`);
      const texts = await textsOf(tab);
      expect(texts, violation('a tab missed a change')).to.have.members(expected);
      return texts;
    }

    /** Kills one of the example's servers, and resolves when the example has restarted it. */
    async function killServer(number: number): Promise<void> {
      const pattern = new RegExp(`(?<=to crash server ${number}: kill -9 )\\d+`, 'g');
      const pids = () => readFileSync(logFile, 'utf8').match(pattern)!;
      const { length } = pids();
      process.kill(Number(pids().at(-1)), 'SIGKILL');
      await eventually(`server ${number} has restarted`, () => expect(pids()).to.have.length(length + 1));
    }
  });
}

async function send(tab: Page, text: string): Promise<void> {
  await tab.getByRole('textbox').fill(text);
  await tab.keyboard.press('Enter');
}

/** Edits the only message. */
async function edit(tab: Page, text: string): Promise<void> {
  await tab.getByRole('button', { name: 'Edit' }).click();
  await tab.getByRole('textbox', { name: 'New text' }).fill(text);
  await tab.getByRole('button', { name: 'Save' }).click();
}

/** Returns the texts that the tab shows as stored. */
function textsOf(tab: Page): Promise<string[]> {
  return tab.locator('li:not(.pending, .refused) span').allTextContents();
}

/** Creates the table of release 0.5.0, and returns the database's URL. */
async function createReleasedTable({ user, port }: PostgresServer): Promise<string> {
  const connectionString = `postgresql://${user}@127.0.0.1:${port}/postgres`;
  const pool = new pg.Pool({ connectionString });
  await pool.query(RELEASED_SCHEMA);
  await pool.end();
  return connectionString;
}
