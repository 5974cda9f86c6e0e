import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect } from 'chai';
import { type MemorySeqInjection, MemorySeqServer } from '../../src/client/testing.ts';
import { projectRoot } from '../harness/project-root.ts';
import { violation } from '../harness/violation.ts';
import { installation, type Installation } from './installation.ts';

type RawCounter = bigint | { readonly key: string };

/** The part of examples/raw-grpc/seq-client.mjs that these tests use. The example is plain JavaScript. */
interface RawSeqClient {
  readonly counts: { readonly tablesReceived: number; readonly redirectsFollowed: number; readonly retries: number };
  next(counter: RawCounter, options?: { count?: number; floor?: bigint }): Promise<{ first: bigint; last: bigint }>;
  nextMany(uids: readonly bigint[]): Promise<(bigint | Error)[]>;
  current(counter: RawCounter): Promise<{ seq: bigint; exact: boolean }>;
  write(counter: RawCounter, store: (seq: bigint) => unknown): Promise<bigint>;
  stable(counter: RawCounter): Promise<bigint>;
  watch(counter: RawCounter): AsyncGenerator<bigint, void>;
  close(): void;
}

const EXAMPLE = join(projectRoot, 'examples', 'raw-grpc');

describe('examples/raw-grpc: a client made of the .proto files alone', function () {
  this.timeout(240_000);

  describe('against the test server', () => {
    async function withServer(
      faults: readonly MemorySeqInjection[],
      use: (client: RawSeqClient, server: MemorySeqServer) => Promise<void>,
    ) {
      const server = await MemorySeqServer.start({ faults });
      const client = await clientOf([server.address]);
      try {
        await use(client, server);
      } finally {
        client.close();
        await server.close();
      }
    }

    it('retries only retryable errors', async () => {
      const fault = { type: 'error', code: 'UNAVAILABLE' } as const;
      await withServer([{ method: 'next', fault, times: 2 }], async (client) => {
        expect(await client.next(42n)).to.deep.equal({ first: 1n, last: 1n });
        expect(client.counts.retries).to.equal(2);
        const refusal = await client.next(42n, { count: 1_000_001 }).then(
          () => undefined,
          (error: Error & { code: string }) => error.code,
        );
        expect(refusal).to.equal('INVALID_ARGUMENT');
        expect(client.counts.retries).to.equal(2);
      });
    });

    it('reports the error of the server at the deadline, not the timeout of the last attempt', async () => {
      await withServer([], async (_client, server) => {
        // The second seed is down, and its error must not be the one reported.
        const client = await clientOf([server.address, '127.0.0.1:1'], { timeoutMs: 300 });
        const outcomeOf = async (call: Promise<unknown>): Promise<string> =>
          String(await call.catch((error: unknown) => error));
        // On a busy machine, connecting alone can take all of the 300 ms.
        while ((await outcomeOf(client.next(1n))).includes('TIMEOUT'));
        for (const method of ['next', 'nextMany'] as const)
          server.inject({
            method,
            fault: { type: 'error', code: 'RESOURCE_EXHAUSTED', retryAfterMs: 40 },
            times: 1_000,
          });
        for (let round = 0; round < 5; round += 1) {
          expect(await outcomeOf(client.next(42n))).to.include('RESOURCE_EXHAUSTED was injected');
          expect(String((await client.nextMany([42n]))[0])).to.include('RESOURCE_EXHAUSTED was injected');
        }
        client.close();
        const lost = await clientOf(['127.0.0.1:1'], { timeoutMs: 300 });
        expect(await outcomeOf(lost.next(42n))).to.include('ECONNREFUSED');
        lost.close();
      });
    });

    it('follows a NOT_OWNER redirect without a delay', async () => {
      await withServer([], async (client, server) => {
        server.inject({
          method: 'next',
          fault: { type: 'error', code: 'NOT_OWNER', redirect: { id: 'other', address: server.address } },
        });
        expect(await client.next(42n)).to.deep.equal({ first: 1n, last: 1n });
        expect([client.counts.redirectsFollowed, client.counts.retries]).to.deep.equal([1, 0]);
      });
    });

    it('returns a number for each uid in request order, and retries failed items', async () => {
      await withServer(
        [{ method: 'nextMany', fault: { type: 'error', code: 'RESOURCE_EXHAUSTED', retryAfterMs: 1 } }],
        async (client) => {
          expect(await client.nextMany([5n, 6n, 5n, 2n ** 32n - 1n])).to.deep.equal([1n, 1n, 2n, 1n]);
        },
      );
    });
  });

  describe('against a cluster of the installed package', () => {
    let installed: Installation;
    before(async () => {
      installed = await installation();
      cpSync(
        join(installed.folder, 'node_modules', 'seqsvr', 'examples', 'raw-grpc'),
        join(installed.folder, 'raw-grpc'),
        { recursive: true },
      );
    });

    it('runs from the package', async () => {
      const { code, out, talk } = await installed.run(process.execPath, [
        'raw-grpc/main.mjs',
        '--endpoints',
        installed.address,
        '--uid',
        '5000042',
        '--key',
        'raw/main',
      ]);
      expect(code, talk).to.equal(0);
      expect(out).to.match(/^next\(5000042\), 100 at once: 2 to 101$/m);
      expect(out).to.match(/^nextMany: 102, \d+, \d+, 103$/m);
      expect(out).to.match(/^watch\(raw\/main\): readers may read up to \d+$/m);
    });

    it('gets no number from a cluster other than the expected one', async () => {
      const client = await clientOf([installed.address], { timeoutMs: 2_000, cluster: 'f'.repeat(32) });
      const outcome = await client.next(42n).catch((error: unknown) => error);
      client.close();
      expect(String(outcome)).to.include(`the call is for cluster ${'f'.repeat(32)}`);
    });

    it('counts keys without hashing them, in the counters that seqctl uses', async () => {
      const client = await clientOf([installed.address]);
      try {
        const key = 'raw/e\u0301\u{1f600}';
        const { last } = await client.next({ key }, { count: 5 });
        const { out } = await installed.run('seqctl', ['seq', 'next', '--key', key], {
          SEQSVR_ENDPOINTS: installed.address,
        });
        expect(out).to.equal(`${last + 1n}\n`);
        for (let call = 0; call < 40; call++)
          expect(await client.current({ key })).to.deep.equal({ seq: last + 1n, exact: false });
        expect(client.counts.redirectsFollowed).to.be.greaterThan(0);
      } finally {
        client.close();
      }
    });

    for (const [what, counter] of [
      ['uid', 7_700_042n],
      ['key', { key: 'raw/inbox' }],
    ] as const) {
      it(`keeps readers of a ${what} behind a slow writer with Reserve, Settle, Stable and Watch`, async () => {
        const client = await clientOf([installed.address]);
        const watch = client.watch(counter);
        try {
          // A section that has changed owner takes one write timeout to know its stable numbers.
          await client.stable(counter);
          const first = await client.write(counter, () => undefined);
          expect((await watch.next()).value).to.equal(first);
          const pushed = watch.next();
          await client.write(counter, async (slow) => {
            expect(await client.write(counter, () => undefined)).to.equal(slow + 1n);
            expect(await Promise.race([pushed, client.stable(counter)])).to.equal(first);
          });
          expect([(await pushed).value, await client.stable(counter)]).to.deep.equal([first + 2n, first + 2n]);
        } finally {
          await watch.return();
          client.close();
        }
      });
    }

    it('gets increasing numbers while the uid moves from one AllocSvr to the other and back', async () => {
      const client = await clientOf([installed.address]);
      const moving = (async () => {
        const moves = [];
        for (const to of ['alloc-1', 'alloc-2', 'alloc-1']) {
          moves.push(
            await installed.run('seqctl', ['section', 'move', '50', '--to', to, '--yes'], {
              SEQSVR_ENDPOINTS: installed.address,
            }),
          );
        }
        return moves;
      })();
      const moved = new AbortController();
      void moving.finally(() => moved.abort());
      let highest = 0n;
      let count = 0;
      while (!moved.signal.aborted) {
        const { first } = await client.next(5_000_042n, { floor: highest });
        expect(first > highest, violation(`${first} after ${highest}`)).to.equal(true);
        highest = first;
        count++;
      }
      client.close();
      // It may be with alloc-1 already; then the first move is refused.
      for (const { code, talk } of (await moving).slice(1)) expect(code, talk).to.equal(0);
      expect(count).to.be.greaterThan(10);
      expect(client.counts.tablesReceived).to.be.greaterThan(2);
    });
  });
});

async function clientOf(
  seeds: readonly string[],
  options: { timeoutMs?: number; cluster?: string } = {},
): Promise<RawSeqClient> {
  const module = (await import(pathToFileURL(join(EXAMPLE, 'seq-client.mjs')).href)) as {
    RawSeqClient: new (options: { protoDir: string; seeds: readonly string[] }) => RawSeqClient;
  };
  return new module.RawSeqClient({ protoDir: join(projectRoot, 'src', 'rpc', 'proto'), seeds, ...options });
}
