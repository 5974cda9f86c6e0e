import { join } from 'node:path';
import { expect } from 'chai';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { times } from '../harness/feed/scene.ts';
import { startSqlServer } from '../harness/processes/sql-server.ts';
import { skip } from '../harness/skip.ts';
import { until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { LANGUAGES } from './languages.ts';
import { prepare } from './languages/language.ts';
import { Device } from './services/device.ts';
import { RunningService } from './services/running-service.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 900_000;
const STEP_LIMIT_MS = 60_000;
const SENDER_COUNT = 3;
const MESSAGES_EACH = 15;
/** A number that is settled before its commit is then stable for this long without its row. */
const SLOW_COMMITS = `
  CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.15); RETURN NEW; END $$;
  CREATE CONSTRAINT TRIGGER slow AFTER INSERT OR UPDATE ON messages
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()`;

describe("an example without the mark and without the library's transaction (long)", function () {
  this.timeout(LIMIT_MS);
  const stops: (() => unknown)[] = [];

  afterEach(async () => {
    for (const stop of stops.splice(0).reverse()) await stop();
  });

  for (const language of LANGUAGES)
    for (const { forgetful, ...service } of language.services ?? [])
      if (forgetful !== undefined)
        it(`delivers every message and edit in ${service.name}`, async function () {
          await prepare(this, language);
          await forgetful.build?.();
          const server = (await startSqlServer('PostgreSQL')) ?? skip(this, 'PostgreSQL is not installed');
          stops.push(() => server.stop());
          const running = await RunningService.create({ ...service, ...forgetful }, server);
          await start(running);
          await running.database.admin.query(SLOW_COMMITS);
          await expectComplete(running);
        });

  async function start(running: RunningService): Promise<void> {
    const [folder, port] = [temporaryFolder(), await freeServePort()];
    const node = new ServedNode(['serve', '--data', join(folder, 'data'), '--port', String(port)]);
    stops.push(
      () => node.stop(),
      () => running.dispose(),
    );
    const ready = `http://127.0.0.1:${port + SERVE_OFFSETS.admin}/readyz`;
    await until('seqsvr is ready', STEP_LIMIT_MS, async () => (await fetch(ready)).ok || undefined);
    const env = { SEQSVR_URL: `redis://127.0.0.1:${port + SERVE_OFFSETS.redis}` };
    await running.start(env, join(folder, 'log'), { hasMark: false });
  }

  async function expectComplete(running: RunningService): Promise<void> {
    const { routes, service } = running;
    const user = routes.newUser();
    const [poller, streamer, done] = [new Device(running, user), new Device(running, user), new AbortController()];
    const polling = poller.pollUntil(done.signal);
    const stream = streamer.connect();
    stops.push(
      () => stream.close(),
      () => done.abort(),
    );
    const send = async (sender: number): Promise<void> => {
      for (let count = 0; count < MESSAGES_EACH; count++) {
        await running.succeed(routes.send(user, `m${sender}-${count}`, 'draft'));
        if (count % 5 === 0) await running.succeed(routes.edit(user, `m${sender}-${count}`, 'final'));
      }
    };
    await Promise.all(times(SENDER_COUNT, send));
    const [{ last } = {}] = await running.database.admin.query('SELECT max(seq) AS last FROM messages');
    const devices = [poller, streamer];
    const hasCaughtUp = ({ cursor }: Device): boolean => BigInt(cursor) >= BigInt(String(last));
    await until('the devices have caught up', STEP_LIMIT_MS, () => devices.every(hasCaughtUp) || undefined);
    done.abort();
    await polling;
    const stored = await running.messagesOf(user);
    expect(stored.size).to.equal(SENDER_COUNT * MESSAGES_EACH);
    for (const { messages } of devices) expect(messages, violation('a device missed a change')).to.deep.equal(stored);
    // The libraries notice the transactions of Django and Spring by themselves.
    if (['Flask', 'FastAPI'].includes(service.name)) expect(running.log).to.include('whose rows appear late');
  }
});
