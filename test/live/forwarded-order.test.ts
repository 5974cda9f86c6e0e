import { expect } from 'chai';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { RespClient, type Value } from '../harness/interfaces/resp.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { pause } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const UID = 7;
const PIPELINE_LENGTH = 60;
const FAULT_ROUNDS = 2;
/** Two such ranges use up a window, so that later commands wait for a raise. */
const RANGE_COUNT = 600;
const storeConfig = { geometry: { firstUid: 0, lastUid: 399, uidsPerSection: 100 }, keySlots: 0, raiseBy: 1_000 };

interface Sent {
  readonly kind: 'next' | 'ordered reserve' | 'independent reserve' | 'cancel' | 'poll';
  readonly text: string;
  readonly id?: string;
}

describe(`pipelines for one forwarded counter on a real cluster (SEED=${SEED})`, function () {
  this.timeout(180_000);
  let cluster: TestCluster;
  let client: RespClient | undefined;

  before(async () => {
    cluster = await TestCluster.start({ stores: 1, allocs: 2, gateways: 1, extraPorts: ['redisListen'], storeConfig });
    client = new RespClient(cluster.addressOf('gateway-1', 'redisListen'));
  });
  after(async () => {
    client?.socket.destroy();
    await cluster?.dispose();
  });

  it('keep each rule of order through takeovers, handoffs and exhausted windows', async () => {
    const random = new SeededRandom(SEED);
    const faults = causeFaults(cluster);
    const run = { isOver: false };
    const end = () => (run.isOver = true);
    faults.then(end, end);
    const checker = new OrderChecker();
    for (let round = 0; !run.isOver; round++) {
      const commands = pipelineOf(random, round);
      const replies = await Promise.all(client!.pipeline(commands.map(({ text }) => text)));
      for (const [at, command] of commands.entries()) checker.check(command, replies[at]!);
    }
    await faults;
    console.log(`      checked: ${JSON.stringify(checker.counts)}`);
    for (const [kind, count] of Object.entries(checker.counts)) expect(count, kind).to.be.above(100);
  });
});

async function causeFaults(cluster: TestCluster): Promise<void> {
  const owner = async (): Promise<string> =>
    (await cluster.sectionsOf('alloc-1', 'alloc-1')).some((section) => section === 0) ? 'alloc-1' : 'alloc-2';
  for (let round = 0; round < FAULT_ROUNDS; round++)
    for (const stop of [(name: string) => cluster.stop(name), (name: string) => cluster.kill(name)]) {
      await pause(500);
      await stop(await owner());
      await cluster.active();
      await cluster.startAll();
    }
}

/** Every reserve is cancelled at a random later place, so that no limit of the owner is reached. */
function pipelineOf(random: SeededRandom, round: number): Sent[] {
  const commands: Sent[] = [];
  for (let at = 0; at < PIPELINE_LENGTH; at++) {
    const choice = random.below(8);
    const id = `${choice < 2 ? 'unordered' : 'own'}-${round}-${at}`;
    const place = random.below(commands.length + 1);
    if (choice < 4) {
      const kind = choice < 2 ? 'independent reserve' : 'ordered reserve';
      commands.splice(place, 0, { kind, id, text: `SEQ.RESERVE ID ${id} UID ${UID}` });
      const later = place + 1 + random.below(Math.min(3, commands.length - place));
      commands.splice(later, 0, { kind: 'cancel', text: `SEQ.CANCEL ID ${id} UID ${UID}` });
    } else if (choice < 6) commands.splice(place, 0, { kind: 'poll', text: `SEQ.STABLE EARLY UID ${UID} 0 0` });
    else commands.splice(place, 0, { kind: 'next', text: `SEQ.NEXT UID ${UID} COUNT ${choice < 7 ? 1 : RANGE_COUNT}` });
  }
  return commands;
}

/** Takes the replies of one connection in the order of their commands. */
class OrderChecker {
  readonly counts = { next: 0, 'ordered reserve': 0, 'independent reserve': 0, cancel: 0, poll: 0 };
  readonly #numbers = new Set<bigint>();
  #lastOrdered = 0n;

  check({ kind, text, id }: Sent, reply: Value): void {
    // A takeover may outlast a command's time.
    if (typeof reply === 'string' && reply.startsWith('-LOADING')) return;
    this.counts[kind] += 1;
    if (kind === 'cancel') return void expect(reply, text).to.equal('OK');
    if (kind === 'poll') {
      const latest = BigInt((reply as string[][])[0]?.[2] ?? 0);
      return void expect(latest >= this.#lastOrdered, violation('a poll overtook an ordered command')).to.equal(true);
    }
    const [ticket, number] = kind === 'next' ? ['', reply as string] : (reply as string[]);
    const seq = BigInt(number!);
    if (id !== undefined) {
      expect(ticket, violation('a reply left out of order')).to.match(new RegExp(`^${id}\\.`));
      // A reserve that arrives after its cancel gets no time.
      expect(ticket, violation('a cancel overtook its reserve')).not.to.include('.0:');
    }
    expect(this.#numbers.has(seq), violation(`the number ${seq} was repeated`)).to.equal(false);
    this.#numbers.add(seq);
    if (kind === 'independent reserve') return;
    expect(seq > this.#lastOrdered, violation(`${text} got ${seq} after ${this.#lastOrdered}`)).to.equal(true);
    this.#lastOrdered = seq;
  }
}
