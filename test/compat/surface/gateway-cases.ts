import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import * as thisClient from '../../../src/client/client.ts';
import { figure } from '../../harness/figure.ts';
import { ReplyError } from '../../harness/interfaces/resp.ts';
import { clientOf, type Released } from '../../harness/releases/released.ts';
import { expectSeq } from '../../harness/expect-seq.ts';
import { addressOf, type Cluster, type Port } from './cluster.ts';
import { callEveryMethod, seqServiceOf } from './grpc-calls.ts';
import { COMMANDS, connectRedis, converse, REFUSED } from './redis-commands.ts';
import { checkSubscription } from './subscriptions.ts';

const STABLE_LIMIT_MS = 30_000;
/** By its own time, a writer that reports this is late. Only an owner that knows the reservation says otherwise. */
const LONG_AGO_MS = 3_600_000;
/** The distance between the uids of two uses, so that each finds its counters unused. */
const UIDS_PER_USE = 1_000;

/** The nodes of each version. Each gateway stands before the cluster of the other version. */
export interface Versions {
  readonly released: Released;
  readonly old: Pick<Cluster, 'alloc' | 'gateway'>;
  readonly today: Pick<Cluster, 'alloc' | 'gateway'>;
}

/** Adds the cases of Redis' protocol and of the gateways' gRPC port to the suite that runs these nodes. */
export function defineGatewayCases(versionsOf: () => Versions): void {
  const commands = COMMANDS;
  let lastUid = 0;
  const unusedUid = (): number => (lastUid += UIDS_PER_USE);

  it('returns the same Redis protocol replies on AllocSvrs and gateways of both versions', async function () {
    const { released, old, today } = versionsOf();
    const words = [...commands, ...REFUSED].flatMap((command) => command.split(' '));
    expect(words).to.include.members(documentedWords(released.root));
    const [before, ...others] = await Promise.all(
      [old.alloc, today.alloc, old.gateway, today.gateway].map(({ redis }) => converse(redis, commands, unusedUid())),
    );
    figure(this, `${commands.length} commands`);
    expect(before).to.deep.include(['INCRBY $key 100', 102n]);
    expect(before).to.deep.include(['SEQ.STABLE BLOCK 30000 EARLY UID $user 1 0', [['$user', '1', '3', 'string']]]);
    for (const replies of others) expect(replies).to.deep.equal(before);
  });

  it('rejects the same Redis commands as the release, and keeps the connection', async function () {
    const { old, today } = versionsOf();
    for (const { redis } of [old.alloc, today.alloc, today.gateway]) {
      const client = connectRedis(redis);
      const replies = await Promise.all(REFUSED.map((command) => client.call(...command.split(' '))));
      expect(REFUSED.filter((_command, at) => !(replies[at] instanceof ReplyError))).to.deep.equal([]);
      expect([await client.send('PING\r\n'), await client.say('QUIT')]).to.deep.equal(['PONG', 'OK']);
    }
    figure(this, `${REFUSED.length} commands`);
  });

  it("settles and cancels the other version's tickets", async () => {
    for (const ports of mixedPairs(versionsOf())) await passTickets({ ...ports, uid: unusedUid() });
  });

  it('returns the same numbers when SEQ.RESERVE ID is resent to the other version', async () => {
    await Promise.all(mixedPairs(versionsOf()).map((ports) => resendReserve({ ...ports, uid: unusedUid() })));
  });

  it('sends subscribers the same replies and messages, in RESP2 and RESP3', async () => {
    const { old, today } = versionsOf();
    const checks = [old.alloc, today.alloc, old.gateway, today.gateway].flatMap(({ redis }) => [
      checkSubscription(redis, { protocol: 2, kind: 'key', name: `inbox:${unusedUid()}` }),
      checkSubscription(redis, { protocol: 3, kind: 'uid', name: String(unusedUid()) }),
    ]);
    await Promise.all(checks);
  });

  it('returns the same response to every unary gRPC method at gateways of both versions', async function () {
    const { released, old, today } = versionsOf();
    const service = seqServiceOf(released.root);
    const [before = [], now] = await Promise.all(
      [old, today].map(({ gateway }) => callEveryMethod(service, { port: gateway.grpc, uid: unusedUid() })),
    );
    const unary = service.methodsArray.filter(({ requestStream }) => requestStream !== true);
    figure(this, `${unary.length} methods`);
    expect(before.map(([name]) => name)).to.have.members(unary.map(({ name }) => name));
    expect(before).to.deep.include(['Next', { first: '1', last: '5', epoch: 'string' }]);
    expect(now).to.deep.equal(before);
  });

  it('serves Node clients of both versions through the gateways of both', async () => {
    const { released, old, today } = versionsOf();
    for (const { SeqClient } of [await clientOf(released), thisClient]) {
      for (const { grpc } of [old.gateway, today.gateway]) {
        await using client = await SeqClient.connect({ endpoints: [addressOf(grpc)], tls: grpc.tls });
        const uid = unusedUid();
        const counters = [client.uid(uid), client.key(`inbox/${uid}`)];
        expect(await client.writeMany(counters, () => undefined)).to.deep.equal([1n, 1n]);
        for (const counter of counters)
          expect((await counter.follow(0n).next()).value).to.include({ after: 0n, upTo: 1n });
        expectSeq(await Promise.all(counters.map((counter) => counter.next())), [2n, 2n]);
      }
    }
  });
}

/** The commands and options that a release's manual lists. */
function documentedWords(root: string): string[] {
  const sections = readFileSync(join(root, 'docs', 'redis.md'), 'utf8').split(/^## /m);
  const commands = sections.find((section) => section.startsWith('Commands\n'))!;
  return commands.match(/(?<=`)(?!OK)[A-Z][A-Z.]+(?=[ `])/g)!;
}

/** Two Redis ports of one cluster that run different versions. */
interface MixedPair {
  readonly maker: Port;
  readonly taker: Port;
}

function mixedPairs({ old, today }: Versions): MixedPair[] {
  return [
    { maker: old.alloc.redis, taker: today.gateway.redis },
    { maker: today.gateway.redis, taker: old.alloc.redis },
    { maker: today.alloc.redis, taker: old.gateway.redis },
    { maker: old.gateway.redis, taker: today.alloc.redis },
  ];
}

/** Sends one reserve to both ports. Settling the second ticket must also end the first. */
async function resendReserve(ports: MixedPair & { readonly uid: number }): Promise<void> {
  const [maker, taker] = [connectRedis(ports.maker), connectRedis(ports.taker)];
  try {
    for (const kind of ['UID', 'KEY']) {
      const reserve = `SEQ.RESERVE ID write-${ports.uid} ${kind} ${ports.uid} ${ports.uid + 1}`;
      const [, ...first] = (await maker.say(reserve)) as string[];
      const [ticket, ...second] = (await taker.say(reserve)) as string[];
      expect({ first, second }).to.deep.equal({ first: ['1', '1'], second: ['1', '1'] });
      expect(await taker.say(`SEQ.SETTLE ${ticket} ${LONG_AGO_MS}`)).to.deep.equal([]);
      const stable = await maker.say(`SEQ.STABLE BLOCK ${STABLE_LIMIT_MS} ${kind} ${ports.uid} 0`);
      expect(stable).to.deep.equal([[String(ports.uid), '1']]);
    }
  } finally {
    for (const { socket } of [maker, taker]) socket.destroy();
  }
}

/** Reserves at one port and ends the tickets at another. Readers get on only if the owner has really ended them. */
async function passTickets(ports: MixedPair & { readonly uid: number }): Promise<void> {
  const [maker, taker] = [connectRedis(ports.maker), connectRedis(ports.taker)];
  const counters = { UID: [ports.uid, ports.uid + 1].map(String), KEY: [`a:b.${ports.uid}`, `caf\u00e9/${ports.uid}`] };
  try {
    for (const [kind, names] of Object.entries(counters)) {
      const reserve = async (): Promise<string> => ((await maker.call('SEQ.RESERVE', kind, ...names)) as string[])[0]!;
      const stableOf = (name: string, after: number, waitMs: number) =>
        maker.say(`SEQ.STABLE BLOCK ${waitMs} ${kind} ${name} ${after}`);
      expect(await taker.say(`SEQ.SETTLE ${await reserve()} ${LONG_AGO_MS}`)).to.deep.equal([]);
      for (const name of names) expect(await stableOf(name, 0, STABLE_LIMIT_MS)).to.deep.equal([[name, '1']]);
      const ticket = await reserve();
      for (const name of names) expect(await stableOf(name, 1, 0)).to.deep.equal([]);
      expect(await taker.say(`SEQ.CANCEL ${ticket}`)).to.equal('OK');
      for (const name of names) expect(await stableOf(name, 1, 0)).to.deep.equal([[name, '2']]);
    }
  } finally {
    for (const { socket } of [maker, taker]) socket.destroy();
  }
}
