import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import {
  checkPort,
  checkStores,
  configOf,
  layOut,
  newRecord,
  parseRecord,
  portCandidatesOf,
} from '../../../../src/cli/dev/layout.ts';
import { type AllocConfig, parseConfig, type StoreConfig } from '../../../../src/config/config.ts';

const CLUSTER_ID = 'f'.repeat(32);
const RECORD = newRecord({ clusterId: CLUSTER_ID, stores: 3 });

describe('dev layout', () => {
  it('names every process, stores first', () => {
    expect(layOut({ stores: 3, allocs: 2 }).map(({ name }) => name)).to.deep.equal([
      'store-1',
      'store-2',
      'store-3',
      'alloc-1',
      'alloc-2',
    ]);
  });

  it('orders port candidates as saved port, default port, fallback ports, then port 0', () => {
    const slots = portCandidatesOf(layOut({ stores: 1, allocs: 1 }), { ports: { 'store-1': 9000 }, basePort: 7070 });
    expect(
      slots.map(({ listener, candidates }) => [listener, ...candidates.slice(0, 3), candidates.at(-1)]),
    ).to.deep.equal([
      ['store-1', 9000, 7071, 7170, 0],
      ['store-1-peer', 7081, 7170, 7171, 0],
      ['alloc-1', 7091, 7170, 7171, 0],
      ['alloc-1-http', 7111, 7170, 7171, 0],
      ['http', 7080, 7170, 7171, 0],
      ['console', 7079, 7170, 7171, 0],
      ['redis', 7078, 7170, 7171, 0],
    ]);
  });

  it('gives every listener a distinct default port with 5 stores and 16 AllocSvrs', () => {
    const usual = portCandidatesOf(layOut({ stores: 5, allocs: 16 }), { ports: {}, basePort: 7070 }).map(
      ({ candidates }) => candidates[0],
    );
    expect(new Set(usual).size).to.equal(5 + 5 + 16 + 16 + 3);
    expect(usual).not.to.include(7070);
  });

  it("offers no port in the kernel's ephemeral range", () => {
    const [slot] = portCandidatesOf(layOut({ stores: 1, allocs: 1 }), { ports: {}, basePort: 32_760 });
    expect(slot?.candidates).to.deep.equal([32_761, 0]);
  });

  it('writes configs that a node accepts, with one list of members for all stores', () => {
    const nodes = layOut({ stores: 3, allocs: 1 });
    const ports = Object.fromEntries(
      portCandidatesOf(nodes, { ports: {}, basePort: 7070 }).map(({ listener, candidates }) => [
        listener,
        candidates[0] ?? 0,
      ]),
    );
    const configs = nodes.map((node) =>
      parseConfig(configOf(node, { record: RECORD, nodes, ports, dataDir: `/data/${node.name}` }), node.name),
    );
    const stores = configs.slice(0, 3) as StoreConfig[];
    expect(stores.map(({ nodeId, dataDir, cluster }) => [nodeId, dataDir, cluster])).to.deep.equal([
      [1, '/data/store-1', CLUSTER_ID],
      [2, '/data/store-2', CLUSTER_ID],
      [3, '/data/store-3', CLUSTER_ID],
    ]);
    for (const { members, geometry } of stores) {
      expect(members).to.deep.equal(stores[0]?.members);
      expect(geometry).to.deep.equal({ firstUid: 0n, lastUid: 4294967295n, uidsPerSection: 100_000 });
    }
    const alloc = configs[3] as AllocConfig;
    expect(alloc.stores).to.deep.equal(stores.map(({ listen }) => listen));
    expect([alloc.listen, alloc.httpListen]).to.deep.equal(['127.0.0.1:7091', '127.0.0.1:7111']);
  });

  it('round-trips the cluster.json record', () => {
    expect(parseRecord(JSON.stringify(RECORD), 'cluster.json')).to.deep.equal(RECORD);
  });

  for (const damaged of ['', '{', 'null', '[]', '{"version":2}', '{"version":1,"clusterId":"x"}']) {
    it(`parseRecord throws with the path for a cluster.json with the invalid content '${damaged}'`, () => {
      expect(() => parseRecord(damaged, '/d/cluster.json')).to.throw(SeqError, '/d/cluster.json');
    });
  }

  it('rejects a --stores value that differs from the one in cluster.json', () => {
    expect(() => checkStores(RECORD, 5)).to.throw(
      SeqError,
      'made with --stores 3 and a restart cannot change the Raft membership',
    );
    expect(() => checkStores(RECORD, 3)).not.to.throw();
    expect(() => checkStores(RECORD, undefined)).not.to.throw();
  });

  for (const stores of [0, 2, 7, 1.5, Number.NaN]) {
    it(`newRecord rejects ${stores} stores, because the count must be 1, 3 or 5`, () =>
      expect(() => newRecord({ clusterId: CLUSTER_ID, stores })).to.throw(SeqError, `1, 3 or 5, got ${stores}`));
  }
  for (const port of [-1, 65_536, 1.5, Number.NaN]) {
    it(`checkPort rejects ${port}, because a port must be a whole number in [0, 65535]`, () =>
      expect(() => checkPort(port)).to.throw(SeqError, `--port must be a whole number in [0, 65535], got ${port}`));
  }
  for (const allocs of [0, -1, 17, 2.5, Number.NaN]) {
    it(`rejects ${allocs} AllocSvrs, because the count must be a whole number in [1, 16]`, () =>
      expect(() => layOut({ stores: 3, allocs })).to.throw(SeqError, `[1, 16], got ${allocs}`));
  }
});
