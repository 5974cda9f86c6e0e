import { Metadata } from '@grpc/grpc-js';
import { expect } from 'chai';
import { sleep } from '../../../../src/base/clock.ts';
import { type SeqClientOptions, SeqError } from '../../../../src/client/client.ts';
import { RECHECK_EVERY_MS } from '../../../../src/client/routing/endpoint-vote.ts';
import type { ClusterIdentity } from '../../../../src/model/identity.ts';
import { tableToWire } from '../../../../src/rpc/codec/model.ts';
import { requireTarget, setTarget } from '../../../../src/rpc/misdirected.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { ScriptedCluster } from '../scripted-cluster.ts';
import { tableOf } from '../tables.ts';

const id = (digit: string) => digit.repeat(32);
const HISTORIES: Record<string, ClusterIdentity> = {
  ours: { clusterId: id('a'), foundingId: id('1') },
  other: { clusterId: id('b'), foundingId: id('2') },
  third: { clusterId: id('c'), foundingId: id('3') },
  refounded: { clusterId: id('a'), foundingId: id('4') },
  restored: { clusterId: id('d'), foundingId: id('1'), formerClusterIds: [id('a')] },
};

describe('a client whose endpoints lead to several clusters', () => {
  let cluster: ScriptedCluster;
  /** For each endpoint: a history, which may be `slow`, or `down` or `frozen`. */
  let nodes: string[];

  function start(listed: string, options: Partial<SeqClientOptions> = {}) {
    nodes = listed.split(', ');
    const endpoints = nodes.map((_, at) => `node-${at}:1`);
    let seq = 0n;
    cluster = new ScriptedCluster({ endpoints, ...options });
    cluster.answer = () => ({ seq: ++seq });
    cluster.route = async (_request, address, { node: _name, ...target }) => {
      const node = nodes[endpoints.indexOf(address)] ?? nodes[0]!;
      if (node === 'frozen' || node.startsWith('slow')) await sleep(cluster.clock, node === 'frozen' ? 1_000 : 300);
      const name = node.replace('slow ', '');
      if (HISTORIES[name] === undefined) throw new SeqError('UNAVAILABLE', 'connect ECONNREFUSED');
      const metadata = new Metadata();
      setTarget(metadata, target);
      requireTarget(metadata, { cluster: HISTORIES[name], isFounded: true, node: address });
      return { routing: tableToWire({ ...tableOf(1, [`${name}:1`]), ...HISTORIES[name] }) };
    };
  }

  /** Returns the history that served a call, or `refused`. */
  async function outcome(withinMs = RECHECK_EVERY_MS + 100) {
    const result = await cluster.after(cluster.client.next(7), withinMs);
    if (typeof result === 'bigint') return cluster.ops.at(-1)!.address.replace(':1', '');
    return result instanceof SeqError && result.message.includes('different clusters') ? 'refused' : result;
  }

  async function outcomeAfterChange(listed: string) {
    nodes = listed.split(', ');
    for (const _ of nodes) await outcome();
    return outcome();
  }

  afterEach(() => cluster.client.close());

  for (const [listed, expected, options] of [
    ['ours, other', 'refused'],
    ['ours, slow other', 'refused'],
    ['ours, other, down', 'refused'],
    ['ours, other, frozen', 'refused'],
    ['ours, ours, other, third', 'refused'],
    ['ours, refounded', 'refused', { cluster: id('a') }],
    ['ours, other, other', 'ours', { cluster: id('a') }],
    ['refounded, slow ours, slow ours', 'ours'],
    ['ours, down, frozen', 'ours'],
    ['ours, slow restored', 'restored'],
  ] as const)
    it(`starts as ${expected} with [${listed}]${options ? ' and the cluster option' : ''}, in any order`, async () => {
      for (let seed = 1; seed <= 8; seed++) {
        start(listed, { ...options, random: new SeededRandom(seed) });
        expect(await outcome(), `seed ${seed}`).to.equal(expected);
        if (expected === 'refused') expect(cluster.ops).to.deep.equal([]);
      }
    });

  it('asks only a majority of endpoints that agree', async () => {
    start('ours, ours, ours, ours, ours');
    expect([await outcome(), cluster.routeCount]).to.deep.equal(['ours', 3]);
  });

  it('completes its majority with the node that it will call', async () => {
    for (let seed = 0; seed < 8; seed++) {
      start('ours, ours, ours', { random: new SeededRandom(seed) });
      const table = tableOf(1, ['node-0:1', 'node-1:1', 'node-2:1']);
      const runs = table.runs.map((run) => ({ ...run, alloc: 2 }));
      const asked: string[] = [];
      cluster.route = (_request, address) => {
        asked.push(address);
        return { routing: tableToWire({ ...table, runs, ...HISTORIES['ours'] }) };
      };
      expect(await outcome()).to.equal('node-2');
      expect(asked).to.have.length(2).and.include('node-2:1');
      await cluster.client.close();
    }
  });

  for (const [members, routeCount] of [
    [['node-0:1', 'node-1:1'], 1],
    [['node-0:1'], 2],
  ] as const)
    it(`asks ${routeCount} of 2 endpoints in a busy process, if the table lists ${members.length}`, async () => {
      start('ours, ours');
      cluster.route = () => ({ routing: tableToWire({ ...tableOf(1, [...members]), ...HISTORIES['ours'] }) });
      cluster.clock.defer(() => cluster.clock.stall(1_000));
      expect([await outcome(), cluster.routeCount]).to.deep.equal(['node-0', routeCount]);
    });

  it('does not wait for a frozen endpoint once a majority agrees', async () => {
    start('ours, ours, frozen');
    expect(await outcome(150)).to.equal('ours');
  });

  it('leaves a call with a short timeout enough time after waiting for a frozen endpoint', async () => {
    start('ours, frozen', { timeoutMs: 300 });
    expect(await outcome()).to.equal('ours');
  });

  for (const [listed, expected, options] of [
    ['ours, other, down', 'ours'],
    ['ours, other, third', 'ours'],
    ['ours, restored, restored', 'ours'],
    ['other, other, other', 'ours'],
    ['ours, other, other', 'ours', { cluster: id('a') }],
    ['ours, other, other', 'refused'],
    ['ours, refounded, refounded', 'refused', { cluster: id('a') }],
  ] as const)
    it(`continues as ${expected} after [${listed}]${options ? ' with the cluster option' : ''}`, async () => {
      start('ours, down, down', options);
      expect(await outcome()).to.equal('ours');
      expect(await outcomeAfterChange(listed)).to.equal(expected);
    });

  // Checks rule 35.
  it('stays outvoted while the majority is down, and resumes when its own cluster is back', async () => {
    start('ours, ours, ours');
    await outcome();
    expect(await outcomeAfterChange('ours, other, other')).to.equal('refused');
    expect(await outcomeAfterChange('ours, down, down')).to.equal('refused');
    expect(await outcomeAfterChange('ours, ours, down')).to.equal('ours');
  });

  it('sends nothing while it is idle', async () => {
    start('ours, ours, ours');
    await outcome();
    const { routeCount } = cluster;
    await cluster.clock.elapse(10 * RECHECK_EVERY_MS);
    expect(cluster.routeCount).to.equal(routeCount);
  });

  it('warns once that a reader reaches only another cluster', async () => {
    const warnings: string[] = [];
    start('ours', { onWarning: (message) => warnings.push(message) });
    const watch = cluster.client.watch([{ counter: cluster.client.uid(7), after: 0 }]);
    const range = watch.next();
    await cluster.clock.elapse(100);
    nodes = ['refounded'];
    expect(await cluster.after(range, 30_000)).to.equal('pending');
    expect(warnings).to.have.length(1);
    expect(warnings[0]).to.include('bootstrapped again');
    await watch.return?.(undefined);
  });
});
