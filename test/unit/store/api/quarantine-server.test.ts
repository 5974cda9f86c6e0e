import { expect } from 'chai';
import { systemClock as clock } from '../../../../src/base/clock.ts';
import { GrpcChannel } from '../../../../src/rpc/client/channel.ts';
import { AdminServiceService as Admin } from '../../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { StoreServiceService as Store } from '../../../../src/rpc/gen/seqsvr/v1/store.ts';
import { QuarantineServer } from '../../../../src/store/api/quarantine-server.ts';
import { CLUSTER_ID, run } from '../../../harness/fixtures/store.ts';
import { errorOf } from '../storage/disk.ts';

const CALL = { timeoutMs: 30_000 };
const IDENTITY = { clusterId: CLUSTER_ID, nodeId: 1, nodeUuid: 'e'.repeat(32) };

describe('QuarantineServer', () => {
  let server: QuarantineServer;
  let channel: GrpcChannel;
  let moveCount: number;
  let moveError: Error | undefined;
  let fatal: unknown[];
  const rejoin = (change: object = {}) => channel.call(Admin.rejoin, { ...IDENTITY, ...change }, CALL);

  beforeEach(async () => {
    [moveCount, moveError, fatal] = [0, undefined, []];
    server = await QuarantineServer.start({
      name: 's1',
      clusterId: CLUSTER_ID,
      identity: IDENTITY,
      quarantine: { reason: 'a bad checksum', sinceUnixMs: 5, highestCeiling: '9007199254740993' },
      listen: '127.0.0.1:0',
      advertise: 's1:1',
      peerAdvertise: 's1:2',
      build: { version: 'test', pid: 1 },
      clock,
      setAside: () => (moveError === undefined ? Promise.resolve(`damaged-${++moveCount}`) : Promise.reject(moveError)),
      onFatal: (error) => fatal.push(error),
    });
    channel = new GrpcChannel({ address: server.address, clock });
  });

  afterEach(async () => {
    channel.close();
    await server.stop();
  });

  it('gives the reason in its status and in the refusal of other calls', async () => {
    const { role } = await channel.call(Admin.getStatus, {}, CALL);
    expect(role?.value).to.deep.include({
      standing: 'quarantined',
      quarantine: { reason: 'a bad checksum', sinceUnixMs: 5n, highestCeiling: 2n ** 53n + 1n },
    });
    const error = await errorOf(channel.call(Store.load, run('a1'), CALL));
    expect(error).to.include({ code: 'UNAVAILABLE', definite: true });
    expect(String(error)).to.include('s1 is quarantined: a bad checksum');
  });

  it('moves the data aside once if Rejoin is repeated', async () => {
    expect([await rejoin(), await rejoin()]).to.deep.equal([{ movedTo: 'damaged-1' }, { movedTo: 'damaged-1' }]);
    await server.rejoined;
  });

  it('keeps the data if Rejoin names another cluster or data directory', async () => {
    expect(await errorOf(rejoin({ clusterId: 'd'.repeat(32) }))).to.include({ code: 'PERMISSION_DENIED' });
    expect(await errorOf(rejoin({ nodeUuid: 'd'.repeat(32) }))).to.include({ code: 'INVALID_ARGUMENT' });
    expect(moveCount).to.equal(0);
  });

  it('ends the process if the data cannot be moved', async () => {
    moveError = new Error('EIO');
    expect(await errorOf(rejoin())).to.include({ code: 'UNAVAILABLE', definite: false });
    expect(fatal).to.deep.equal([moveError]);
  });
});
