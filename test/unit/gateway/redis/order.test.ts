import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Target } from '../../../../src/client/routing/table.ts';
import type { Local } from '../../../../src/gateway/backend.ts';
import type { Operation } from '../../../../src/model/operation.ts';
import { fakeBackend } from '../../../harness/fixtures/backend.ts';
import type { Value } from '../../../harness/interfaces/resp.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { untilTrue } from '../../../harness/until.ts';
import { redisFixture } from './fixture.ts';

const SEED_COUNT = 40;
const COMMAND_COUNT = 80;
const UID = 7;

interface Command {
  readonly text: string;
  readonly kind: 'ordered' | 'poll' | 'independent';
  readonly id?: string;
  readonly isInMulti: boolean;
  /** Identifies the operation that the command becomes. */
  readonly tag: string;
  state: 'waiting' | 'started' | 'ended';
}

describe('the order of the commands for one counter on a Redis connection', () => {
  const { start } = redisFixture();

  for (let seed = 1; seed <= SEED_COUNT; seed++)
    it(`starts each command exactly when those that it must follow have ended (seed ${seed})`, async () => {
      const random = new SeededRandom(seed);
      const owner = new FakeOwner();
      const client = (await start(owner.backend)).connect();
      const replies: Promise<Value>[] = [];
      while (owner.commands.length < COMMAND_COUNT || owner.forwarded.length > 0) {
        const event = random.below(10);
        if (event < 3 && owner.commands.length < COMMAND_COUNT) {
          const isInMulti = random.below(6) === 0;
          const texts = Array.from({ length: 1 + random.below(6) }, () => owner.expect(random, isInMulti));
          replies.push(...client.pipeline(isInMulti ? ['MULTI', ...texts, 'EXEC'] : texts));
        } else if (event === 3) owner.isLocal = !owner.isLocal;
        // Retries through a takeover, a handoff or an exhausted window end in any order, and some fail.
        else owner.forwarded.splice(random.below(owner.forwarded.length || 1), 1)[0]?.({ hasFailed: event === 4 });
        await untilTrue(() => owner.violations.length > 0 || owner.startable.length === 0);
        expect(owner.violations).to.deep.equal([]);
      }
      await Promise.all(replies);
      expect(owner.commands.filter(({ state }) => state !== 'ended')).to.deep.equal([]);
    });

  for (const [what, commandAt] of [
    ['polls', () => `SEQ.STABLE UID ${UID} 0`],
    ['independent reserves', (at: number) => `SEQ.RESERVE ID unordered-${at} UID ${UID}`],
    ['independent settles', (at: number) => `SEQ.SETTLE unordered-${at}.1000:1.u${UID} 1`],
    ['independent cancels', (at: number) => `SEQ.CANCEL ID unordered-${at} UID ${UID}`],
  ] as const)
    it(`forwards 40 ${what} together, and replies in their order`, async () => {
      const ends: (() => void)[] = [];
      const perform = (): Promise<object> =>
        new Promise((resolve) => {
          const seq = BigInt(ends.length + 1);
          ends.push(() => resolve({ seq, stable: seq, latest: seq, lastsMs: 1_000, outcome: 'inTime' }));
        });
      const client = (await start(fakeBackend({ perform }))).connect();
      const replies = client.pipeline(Array.from({ length: 40 }, (_, at) => commandAt(at)));
      await untilTrue(() => ends.length === 40);
      for (const end of ends.toReversed()) end();
      const numbers = (await Promise.all(replies)).flatMap((reply) => [reply].flat(2)[1] ?? []);
      expect(numbers).to.deep.equal(numbers.map((_, at) => String(at + 1)));
    });
});

/** Stands for the counter's owner, and notes each command that starts too early. */
class FakeOwner {
  readonly commands: Command[] = [];
  readonly violations: string[] = [];
  /** Each function ends one forwarded operation. */
  readonly forwarded: ((how: { readonly hasFailed: boolean }) => void)[] = [];
  /** Whether the port's own process owns the counter. */
  isLocal = false;
  readonly backend = fakeBackend(
    { perform: (operation) => this.#forward(operation) },
    { local: { tryServe: (operation: Operation<Target>) => this.#serve(operation) } as unknown as Local },
  );

  get startable(): Command[] {
    return this.commands.filter((command) => command.state === 'waiting' && this.#blockersOf(command).length === 0);
  }

  /** Chooses the next command, and returns its text. */
  expect(random: SeededRandom, isInMulti: boolean): string {
    const at = this.commands.length + 1;
    const id = `${random.below(2) === 0 ? 'unordered-' : 'own-'}${random.below(3)}`;
    const ofId = { kind: id.startsWith('own') ? 'ordered' : 'independent', id } as const;
    const choices = [
      { kind: 'ordered', text: `SEQ.NEXT UID ${UID} FLOOR ${at}`, tag: `next ${at}` },
      { kind: 'poll', text: `SEQ.STABLE UID ${UID} ${at}`, tag: `stable ${at}` },
      { ...ofId, text: `SEQ.RESERVE ID ${id} UID ${UID}`, tag: `reserve ${id}` },
      { ...ofId, text: `SEQ.SETTLE ${id}.1000:${at}.u${UID} 1`, tag: `settle ${id} ${at}` },
      { ...ofId, text: `SEQ.CANCEL ${id}.1000:${at}.u${UID}`, tag: `settle ${id} ${at}` },
      { ...ofId, text: `SEQ.CANCEL ID ${id} UID ${UID}`, tag: `settle ${id} undefined` },
    ] as const;
    const choice = choices[random.below(choices.length)]!;
    this.commands.push({ ...choice, isInMulti, state: 'waiting' });
    return choice.text;
  }

  #blockersOf(later: Command): Command[] {
    const earlier = this.commands.slice(0, this.commands.indexOf(later));
    return earlier.filter((command) => command.state !== 'ended' && mustFollow(later, command));
  }

  #begin(operation: Operation<Target>): Command {
    const command = this.commands.find(({ tag, state }) => tag === tagOf(operation) && state === 'waiting')!;
    for (const { text } of this.#blockersOf(command)) this.violations.push(`${command.text} overtook ${text}`);
    command.state = 'started';
    return command;
  }

  #serve(operation: Operation<Target>): object | undefined {
    if (!this.isLocal) return undefined;
    this.#begin(operation).state = 'ended';
    return RESULT;
  }

  #forward(operation: Operation<Target>): Promise<object> {
    const command = this.#begin(operation);
    return new Promise((resolve, reject) =>
      this.forwarded.push(({ hasFailed }) => {
        command.state = 'ended';
        if (hasFailed) reject(new SeqError('TIMEOUT', 'no owner'));
        else resolve(RESULT);
      }),
    );
  }
}

const RESULT = { last: 1n, seq: 1n, stable: 0n, latest: 0n, lastsMs: 1_000, outcome: 'inTime' };

/** The rules of docs/redis.md. */
function mustFollow(later: Command, earlier: Command): boolean {
  if (later.kind === 'independent' && later.id === earlier.id) return true;
  return (earlier.kind === 'ordered' || earlier.isInMulti) && (later.kind !== 'independent' || later.isInMulti);
}

function tagOf(operation: Operation<Target>): string {
  if (operation.type === 'settle') return `settle ${operation.id} ${operation.seq}`;
  if (operation.type === 'reserve') return `reserve ${operation.id}`;
  return operation.type === 'stable' ? `stable ${operation.after}` : `next ${'floor' in operation && operation.floor}`;
}
