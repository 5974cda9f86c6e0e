import { expect } from 'chai';
import { adminAddressOf } from '../../../../src/cli/connect/admin-client.ts';
import { parseNamed } from '../../../../src/cli/init/command.ts';
import { initFiles } from '../../../../src/cli/init/configs.ts';
import {
  type JoinedCluster,
  joiningConfig,
  type JoiningStore,
  storeConfigOf,
} from '../../../../src/cli/init/joining-config.ts';

const clusterId = '0123456789abcdef0123456789abcdef';
const stores = parseNamed('--peers', 'a=10.0.0.1:7071,b=10.0.0.2:7071,c=10.0.0.3:7071');
const CLUSTER: JoinedCluster = {
  clusterId,
  geometry: { firstUid: 2n ** 63n, lastUid: 2n ** 63n + 999n, uidsPerSection: 100 },
  members: stores.map((store, at) => ({ ...store, id: at + 1, peerAddress: store.address.replace('7071', '9000') })),
  hasTls: true,
};

describe('member config', () => {
  const files = initFiles({ stores, allocs: [], clusterId, dataRoot: '/data', insecure: false, tlsRoot: '/tls' });
  const template = { file: 'a.yaml', text: `${files[0]!.text}\nheartbeat: 50ms\n` };
  const configOf = (store: JoiningStore, cluster = CLUSTER) =>
    storeConfigOf({ file: 'new.yaml', text: joiningConfig(store, cluster) });

  it("needs only a member's name, and takes the rest from the cluster", () => {
    const config = configOf({ name: 'b' }, { ...CLUSTER, hasTls: false });
    expect(config).to.deep.include({
      join: true,
      nodeId: undefined,
      cluster: clusterId,
      geometry: CLUSTER.geometry,
      insecure: true,
    });
    expect(config).to.include({
      advertise: '10.0.0.2:7071',
      peerAdvertise: '10.0.0.2:9000',
      adminListen: '0.0.0.0:7171',
    });
    expect(config.members.map(({ name }) => name)).to.deep.equal(['a', 'c']);
  });

  it('never turns TLS off for a cluster that uses it', () => {
    expect(configOf({ name: 'b' })).to.nested.include({
      insecure: false,
      'tls.peer.key': '/etc/seqsvr/tls/b/peers/b.key',
    });
  });

  it("copies another store's settings, but not its identity, addresses or paths", () => {
    expect(configOf({ name: 'd', address: '10.0.0.4:8000', template })).to.nested.include({
      heartbeatMs: 50,
      nodeId: undefined,
      peerListen: '0.0.0.0:8010',
      dataDir: '/data/d',
      'tls.ca': '/tls/d/ca.crt',
      'tls.peer.cert': '/tls/d/peers/d.crt',
    });
  });

  it('reuses the addresses in the old config of a store that a recovery removed', () => {
    const config = configOf(
      { name: 'a', template, dataDir: '/new' },
      { ...CLUSTER, members: CLUSTER.members.slice(2) },
    );
    expect(config).to.include({ advertise: '10.0.0.1:7071', peerAdvertise: '10.0.0.1:7081', dataDir: '/new' });
  });

  it("names the role when the template is a gateway's config", () => {
    const text = `role: gateway\nname: g\ncluster: '${clusterId}'\nlisten: 127.0.0.1:7100\nendpoints: [127.0.0.1:7070]`;
    expect(() => configOf({ name: 'b', template: { file: 'x', text } })).to.throw('got that of a gateway');
  });

  it('rejects a new store without an address, and the file of an AllocSvr or of another cluster', () => {
    expect(() => configOf({ name: 'd' })).to.throw("give the new store's ADDR");
    expect(() => configOf({ name: 'b', template: { file: 'x', text: files[3]!.text } })).to.throw(
      'must be the config of a store, got that of an AllocSvr',
    );
    expect(() => configOf({ name: 'b', template }, { ...CLUSTER, clusterId: 'f'.repeat(32) })).to.throw(
      `got one of ${clusterId}`,
    );
  });
});

describe("a node's admin address", () => {
  for (const [address, adminAddress, dialled] of [
    ['s1:7071', '0.0.0.0:7171', 's1:7171'],
    ['[fd00::1]:7071', '[::]:7171', '[fd00::1]:7171'],
    ['s1:7071', '10.9.0.1:7171', '10.9.0.1:7171'],
    ['127.0.0.1:7071', '127.0.0.1:7171', '127.0.0.1:7171'],
    ['s1:7071', '127.0.0.1:7171', undefined],
    ['s1:7071', undefined, undefined],
  ] as const) {
    it(`resolves to ${dialled} if the node at ${address} reports the adminAddress ${adminAddress}`, () => {
      const status = { name: '', clusterId, version: '', pid: 1, uptimeMs: 0n, alarms: [], adminAddress };
      expect(adminAddressOf({ address, status, error: '' })).to.equal(dialled);
    });
  }
});
