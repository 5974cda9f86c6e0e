import { join } from 'node:path';
import { mock } from 'node:test';
import { gzipSync } from 'node:zlib';
import { expect } from 'chai';
import { buildSync } from 'esbuild';
import { Copy, follow, SyncRefused } from '../../../src/client/device.ts';
import { projectRoot } from '../../harness/project-root.ts';

const URL = 'http://service/sync';
const pageOf = (resume: string, rows: object[] = [], reset = false) => ({ rows, resume, more: false, reset });

describe('client/device', () => {
  it('is under 3 kB minified and gzipped', () => {
    const entryPoints = [join(projectRoot, 'src/client/device.ts')];
    const { outputFiles } = buildSync({ entryPoints, bundle: true, minify: true, format: 'esm', write: false });
    expect(gzipSync(outputFiles[0]!.contents).length).to.be.within(500, 3_000);
  });

  describe('follow', () => {
    let requests: { query: string; token: string | undefined; atMs: number }[];
    let answers: (object | number | string | undefined)[];
    let nowMs: number;

    beforeEach(() => {
      [requests, answers, nowMs] = [[], [], 0];
      mock.timers.enable({ apis: ['setTimeout'] });
      mock.method(globalThis, 'fetch', async (url: string, { headers }: { headers: { token?: string } }) => {
        requests.push({ query: url.slice(URL.length), token: headers.token, atMs: nowMs });
        const answer = answers.shift();
        if (answer === undefined) return new Promise(() => undefined);
        if (answer instanceof Error) throw answer;
        if (typeof answer === 'number') return new Response('', { status: answer });
        return typeof answer === 'string' ? new Response(answer) : Response.json(answer);
      });
    });

    afterEach(() => mock.reset());

    /** Lets virtual time pass until the work has ended. */
    async function settled<Value>(work: Promise<Value>): Promise<Value> {
      let isDone = false;
      work.then(
        () => (isDone = true),
        () => (isDone = true),
      );
      for (; ; nowMs += 100, mock.timers.tick(100)) {
        await new Promise(setImmediate);
        if (isDone) return work;
      }
    }

    it('continues each page with fresh headers, and waits only once it is online', async () => {
      answers = [pageOf('r1'), pageOf('r 2'), 503, pageOf('r3')];
      const headers = async () => ({ token: `t${requests.length}` });
      const pages = follow(`${URL}?room=7#top`, { resume: 'r0', headers });
      const afters = [];
      for (let count = 0; count < 3; count++) afters.push((await settled(pages.next())).value?.after);
      expect(afters).to.deep.equal(['r0', 'r1', 'r 2']);
      expect(requests.map(({ query, token }) => `${query} ${token}`)).to.deep.equal([
        '?room=7&wait=0&resume=r0 t0',
        '?room=7&wait=20&resume=r1 t1',
        '?room=7&wait=20&resume=r%202 t2',
        '?room=7&wait=0&resume=r%202 t3',
      ]);
    });

    it('retries whatever may pass, with pauses that grow to 10 s', async () => {
      const failures = [new Error('offline'), 408, 429, 500, 502, 503, '<html>', {}, 'null', 504];
      const errors: unknown[] = [];
      answers = [...failures, pageOf('r1')];
      await settled(follow(URL, { onRetry: (error) => errors.push(error) }).next());
      const pausesMs = requests.slice(1).map(({ atMs }, at) => atMs - requests[at]!.atMs);
      expect(errors).to.have.length(failures.length);
      expect(pausesMs[0]).to.be.within(200, 700);
      for (const pauseMs of pausesMs.slice(5)) expect(pauseMs).to.be.within(5_000, 10_500);
    });

    it('gives up on a silent connection, and allows a slow one more time', async () => {
      answers = [pageOf('r1'), undefined, undefined, pageOf('r2')];
      const pages = follow(URL);
      await settled(pages.next().then(() => pages.next()));
      const [, first, second, third] = requests.map(({ atMs }) => atMs);
      expect(second! - first!).to.be.within(35_000, 36_000);
      expect(third! - second!).to.be.within(30_000, 31_500);
    });

    it('throws at a final refusal or an invalid URL, and ends quietly with its signal', async () => {
      for (const status of [400, 401, 403, 404]) {
        answers = [status];
        const error = await settled(follow(URL).next()).catch((thrown: unknown) => thrown);
        expect(error).to.be.instanceOf(SyncRefused).and.include({ status });
      }
      expect(
        await follow('/relative')
          .next()
          .catch((error: unknown) => error),
      ).to.be.instanceOf(TypeError);
      for (const answer of [undefined, 503]) {
        const stop = new AbortController();
        [answers, requests] = [[answer], []];
        setTimeout(() => stop.abort(), 100);
        expect([(await settled(follow(URL, { signal: stop.signal }).next())).done, requests.length]).to.deep.equal([
          true,
          1,
        ]);
      }
    });

    it('takes a reset at the present only together with its history, so that a failed load loses nothing', async () => {
      const loads = [() => Promise.reject(new Error('offline')), async () => ({ error: 1 }), async () => [{ id: 'a' }]];
      const copy = new Copy();
      answers = [pageOf('r1', [], true), pageOf('r2', [], true), pageOf('r3', [], true), pageOf('r4', [{ id: 'b' }])];
      const pages = follow(URL, { copy, history: () => loads.shift()!() as never });
      await settled(pages.next().then(() => pages.next()));
      expect(copy.toJSON()).to.deep.equal({ resume: 'r4', rows: [{ id: 'a' }, { id: 'b' }] });
      expect(requests.slice(2).map(({ query }) => query)).to.deep.equal([
        '?wait=0&start=present',
        '?wait=20&resume=r3&start=present',
      ]);
    });

    it('names a wrong option at once', async () => {
      expect(
        await follow(URL, { headers: {} as never })
          .next()
          .catch(String),
      ).to.include('must be functions');
      expect(() => new Copy({ saved: '{"rows":[]}' as never })).to.throw('saved, which is parsed JSON');
      expect(() => new Copy({ rows: [] } as never)).to.throw('got rows');
    });

    it('asks again if another writer has moved its copy during the request', async () => {
      const copy = new Copy<object>({ saved: { resume: 'r1', rows: [] } });
      answers = [pageOf('r2', [{ id: 'stale' }]), pageOf('r8', [{ id: 'b' }])];
      const next = follow(URL, { copy }).next();
      copy.apply({ rows: [{ id: 'a' }], resume: 'r7', reset: true, after: undefined });
      await settled(next);
      expect([requests[1]?.query, copy.rows]).to.deep.equal(['?wait=20&resume=r7', [{ id: 'a' }, { id: 'b' }]]);
    });
  });

  describe('Copy', () => {
    const apply = (copy: Copy<object>, rows: object[], reset = false) =>
      copy.apply({ ...pageOf('r1', rows, reset), after: copy.resume });

    it('replaces rows, hides tombstones, starts again at a reset, and comes back from JSON', () => {
      const copy = new Copy<object>();
      apply(copy, [{ id: 'old' }]);
      apply(copy, [{ id: 'a', body: 1 }, { id: 'b' }], true);
      apply(copy, [
        { id: 'a', body: 2 },
        { id: 'b', deleted: true },
      ]);
      const restored = new Copy({ saved: JSON.parse(JSON.stringify(copy)) });
      expect([restored.rows, restored.get('b'), restored.resume]).to.deep.equal([
        [{ id: 'a', body: 2 }],
        { id: 'b', deleted: true },
        'r1',
      ]);
    });

    it('lets history replace no row or tombstone, and drops history that a reset has overtaken', async () => {
      const copy = new Copy<object>();
      const history = ['a', 'b', 'c'].map((id) => ({ id, body: 'old' }));
      const added = copy.addHistory(async () => history);
      apply(copy, [
        { id: 'a', body: 'new' },
        { id: 'b', deleted: true },
      ]);
      expect([await added, copy.rows]).to.deep.equal([true, [{ id: 'a', body: 'new' }, history[2]]]);
      const overtaken = copy.addHistory(async () => history);
      apply(copy, [], true);
      expect([await overtaken, copy.rows]).to.deep.equal([false, []]);
    });

    it('refuses a page with a row without an id, and stays as it was', () => {
      const copy = new Copy<object>({ saved: { resume: 'r0', rows: [{ id: 'a' }] } });
      expect(() => apply(copy, [{ id: 'b' }, { key: 'c' }], true)).to.throw(TypeError, 'give the copy an idOf');
      expect(copy.toJSON()).to.deep.equal({ resume: 'r0', rows: [{ id: 'a' }] });
    });
  });
});
