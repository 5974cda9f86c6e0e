import { globSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect } from 'chai';
import { transformSync } from 'esbuild';
import { protect } from '../../src/mark/mark.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { Database } from '../harness/processes/mark-database.ts';
import { Program } from '../harness/processes/program.ts';
import { type SqlServer, startSqlServer } from '../harness/processes/sql-server.ts';
import { projectRoot } from '../harness/project-root.ts';
import { describePreviousRelease, type Release, releasedOrSkip } from '../harness/releases/released.ts';
import { skip } from '../harness/skip.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';
import { pause, untilTrue } from '../harness/until.ts';

const CASE_LIMIT_MS = 600_000;
const START_LIMIT_MS = 120_000;
const UID = 42;
const WRITER_COUNT = 3;
/** After each step, every device polls this often, so it passes each process the answer of the other. */
const POLLS_PER_STEP = 6;
const MARK_FILE = 'examples/fence/mark-postgresql.sql';

type Edit = readonly [file: string, from: string, to: string];

/** These are the upgrade steps from 0.12.0. Replace them together with BREAKS when a release is added. */
const CUT: Edit = ['server.ts', 'READ.exec(line)', "READ.exec(line.split('~')[0])"];
const RESUME_AT: readonly Edit[] = [
  ['inbox.ts', 'positionOf,', 'positionOf, resumeAt,'],
  ['inbox.ts', 'feed.sync(uid, after,', 'feed.sync(uid, resumeAt(after),'],
];

interface Page {
  readonly messages: readonly { readonly id: string; readonly text: string }[];
  readonly cursor: string;
  readonly resume: string;
}

interface AppProcess {
  readonly program: Program;
  readonly url: string;
  requestCount: number;
}

describePreviousRelease("the released Node example under the changelog's steps for feeds", defineSuite);

function defineSuite(this: Mocha.Suite, release: Release): void {
  this.timeout(CASE_LIMIT_MS);
  const programs: Program[] = [];
  let releasedRoot: string;
  let server: SqlServer;
  let cluster: TestCluster;
  let database: Database;

  before(async function () {
    releasedRoot = (await releasedOrSkip(this, release)).root;
    server = (await startSqlServer('PostgreSQL')) ?? skip(this, 'PostgreSQL is not installed');
    cluster = await TestCluster.start({ stores: 1, allocs: 1 });
  });
  beforeEach(async () => {
    database = await Database.create(server);
  });
  afterEach(async () => {
    await Promise.all(programs.splice(0).map((program) => program.kill()));
    await database[Symbol.asyncDispose]();
  });
  after(() => Promise.all([server?.stop(), cluster?.dispose()]));

  it('resets no device and fails no request while its processes are replaced, and then its mark', async () => {
    const running = [await start(releasedRoot), await start(releasedRoot)];
    const devices = (['resume', 'cursor'] as const).map((stores) => ({
      stores,
      after: '0',
      cursor: 0n,
      pollCount: 0,
      copy: new Map<string, string>(),
    }));
    const state = { isWriting: true, lastSeq: 0n };
    const write = async (writer: number): Promise<void> => {
      for (let count = 0; state.isWriting; count++, await pause(100)) {
        const [method, id] = count % 4 === 3 ? ['PATCH', count - 1] : ['PUT', count];
        const request = { method, body: `text ${count}` };
        const { seq } = await call<{ seq: string }>(running[count % 2]!, `messages/${writer}-${id}`, request);
        if (BigInt(seq) > state.lastSeq) state.lastSeq = BigInt(seq);
      }
    };
    const writing = Promise.all(Array.from({ length: WRITER_COUNT }, (_, writer) => write(writer)));
    const poll = async (device: (typeof devices)[number]): Promise<void> => {
      while (state.isWriting || (await writing.then(() => device.cursor < state.lastSeq))) {
        const page = await call<Page>(running[device.pollCount % 2]!, `messages?after=${device.after}`);
        for (const { id, text } of page.messages) device.copy.set(id, text);
        expect(BigInt(page.cursor) >= device.cursor, 'a cursor never goes back').to.equal(true);
        [device.after, device.cursor] = [page[device.stores], BigInt(page.cursor)];
        device.pollCount++;
      }
    };
    const untilPolled = (): Promise<void> => {
      const goals = devices.map(({ pollCount }) => pollCount + POLLS_PER_STEP);
      return untilTrue(() => devices.every(({ pollCount, cursor }, at) => pollCount >= goals[at]! && cursor > 0n));
    };
    const deploy = async (root: string, edits: readonly Edit[]): Promise<void> => {
      for (const [at, replaced] of running.entries()) {
        running[at] = await start(root, edits);
        await untilTrue(() => replaced.requestCount === 0);
        await replaced.program.kill();
        await untilPolled();
      }
    };
    const upgrade = async (): Promise<void> => {
      await untilPolled();
      await deploy(releasedRoot, [CUT]);
      await deploy(projectRoot, RESUME_AT);
      const names = { feed: 'inbox_entries', table: 'inbox_entries', counter: 'uid' };
      await protect({ dialect: 'postgresql', query: (sql) => database.admin.query(sql) }, names);
      await untilPolled();
    };
    const stopWriting = () => void (state.isWriting = false);
    await Promise.all([writing, ...devices.map(poll), upgrade().then(stopWriting)]).finally(stopWriting);

    const rows = await database.admin.query('SELECT id, COALESCE(edited_text, text) AS text FROM inbox_entries');
    for (const { copy } of devices) expect(copy).to.deep.equal(new Map(rows.map(({ id, text }) => [id, text])));
    expect(devices[0]!.after).to.include('~');
  });

  it('refuses a resume in an old process without the cut, and a cursor in a new one without resumeAt', async () => {
    const [old, upgraded] = [await start(releasedRoot), await start(projectRoot)];
    const { seq } = await call<{ seq: string }>(old, 'messages/first', { method: 'PUT', body: 'text' });
    const { resume } = await call<Page>(upgraded, 'messages?after=0');
    expect(await call(old, `messages?after=${resume}`).catch(String)).to.match(/400.*must be the resume of a page/);
    expect(await call(upgraded, `messages?after=${seq}`).catch(String)).to.match(/400.*resumeAt/);
  });

  /** Starts the released example with these edits and the library of a checkout. It installs the released mark. */
  async function start(root: string, edits: readonly Edit[] = []): Promise<AppProcess> {
    const folder = temporaryFolder();
    writeFileSync(join(folder, 'package.json'), JSON.stringify({ type: 'module' }));
    mkdirSync(join(folder, 'node_modules'));
    symlinkSync(root, join(folder, 'node_modules/seqsvr'));
    symlinkSync(join(projectRoot, 'node_modules/pg'), join(folder, 'node_modules/pg'));
    const releasedMark: Edit = ['mark.ts', MARK_FILE, pathToFileURL(join(releasedRoot, MARK_FILE)).href];
    const example = join(releasedRoot, 'examples/inbox-sync');
    const sources = new Map(
      globSync('*.ts', { cwd: example }).map((file) => [file, readFileSync(join(example, file), 'utf8')]),
    );
    for (const [file, from, to] of [releasedMark, ...edits]) {
      expect(sources.get(file), file).to.include(from);
      sources.set(file, sources.get(file)!.replace(from, to));
    }
    for (const [file, source] of sources)
      writeFileSync(join(folder, file.replace(/ts$/, 'js')), transformSync(source, { loader: 'ts' }).code);
    const { user, port, database: name } = database.address;
    const program = new Program([process.execPath, join(folder, 'server.js')], {
      SEQSVR_ENDPOINTS: cluster.endpoints.join(),
      DATABASE_URL: `postgresql://${user}@127.0.0.1:${port}/${name}`,
      MARK: '1',
      PORT: '0',
    });
    programs.push(program);
    return { program, url: (await program.read(START_LIMIT_MS)).replace('serving ', ''), requestCount: 0 };
  }
}

/** Rejects for any status but 200. */
async function call<Answer>(target: AppProcess, path: string, request: RequestInit = {}): Promise<Answer> {
  target.requestCount++;
  try {
    const response = await fetch(`${target.url}/inboxes/${UID}/${path}`, request);
    if (!response.ok) throw new Error(`${path} got ${response.status}: ${await response.text()}`);
    return (await response.json()) as Answer;
  } finally {
    target.requestCount--;
  }
}
