import { expect } from 'chai';
import type { Counter } from '../../../../src/client/client.ts';
import { VISIBILITY_CHECKS_MAX, VISIBILITY_TIMEOUT_MS } from '../../../../src/client/writing/visibility.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { ScriptedWrites, WRITE_TIMEOUT_MS } from '../scripted-writes.ts';

describe('client/writing/visibility', () => {
  let cluster: ScriptedWrites;
  let answer: (seq: bigint) => unknown;
  let asked: string[];

  beforeEach(() => {
    asked = [];
    answer = () => true;
    const isVisible = ({ uid }: Counter, seq: bigint) => (asked.push(`${uid}: ${seq}`), answer(seq) as boolean);
    cluster = new ScriptedWrites({ isVisible });
  });

  afterEach(async () => {
    await expectIdle(cluster.client, cluster.clock);
    await cluster.client.close();
  });

  for (const [where, run] of Object.entries<(work: () => Promise<unknown>) => Promise<unknown>>({
    'without a scope': (work) => work(),
    'in a scope': (work) => cluster.client.scope(work),
  })) {
    for (const [what, check, code, text] of [
      ['returns false', () => false, 'INVALID_ARGUMENT', 'without client.transaction()'],
      ['returns rows', () => [], 'INVALID_ARGUMENT', 'true or false'],
      ['throws', () => expect.fail('no connection'), 'UNAVAILABLE', 'no connection'],
      ['hangs', () => new Promise(() => undefined), 'TIMEOUT', 'within 2000 ms'],
    ] as const) {
      it(`settles nothing ${where} if one check ${what}`, async () => {
        answer = (seq) => seq !== 2n || check();
        const error = await cluster.after(
          run(() => cluster.writeGroup(3)),
          VISIBILITY_TIMEOUT_MS,
        );
        expect(error).to.include({ code, definite: false, retryable: false });
        expect(String(error)).to.include('record 2 of uid 2').and.include(text);
        expect(cluster.ended).to.deep.equal([]);
      });
    }

    it(`checks every record ${where}, a few at a time`, async () => {
      answer = () => cluster.sleep(100).then(() => true);
      await cluster.after(
        run(() => cluster.writeGroup(20)),
        99,
      );
      expect([asked.length, cluster.ended.length]).to.deep.equal([VISIBILITY_CHECKS_MAX, 0]);
      await cluster.clock.elapse(201);
      expect([new Set(asked).size, cluster.ended.length]).to.deep.equal([20, 20]);
    });

    it(`does not count its own duration as lateness ${where}`, async () => {
      answer = () => cluster.sleep(1_000).then(() => true);
      const call = run(() => cluster.write(() => cluster.sleep(WRITE_TIMEOUT_MS - 500)));
      expect(await cluster.after(call, WRITE_TIMEOUT_MS + 500)).to.equal(1n);
    });
  }

  it('waits for the outermost scope, and skips failed writes', async () => {
    const { client } = cluster;
    const call = client.scope(async () => {
      await client.scope(() => cluster.write());
      await Promise.allSettled([cluster.write(() => Promise.reject(new Error('duplicate key')))]);
      return [...asked];
    });
    expect([await cluster.after(call), asked]).to.deep.equal([[], ['1: 1']]);
  });

  it('checks a late record again under its new number', async () => {
    cluster.verdicts.set(2n, 'late');
    await cluster.after(cluster.writeGroup(2, { repeatable: true }));
    expect(asked).to.deep.equal(['1: 1', '2: 2', '2: 3']);
  });

  it('requires isVisible to be a function', () => {
    expect(() => new ScriptedWrites({ isVisible: true as never })).to.throw('isVisible must be a function, got true');
  });
});
