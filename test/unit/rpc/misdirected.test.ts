import { Metadata } from '@grpc/grpc-js';
import { expect } from 'chai';
import { systemClock } from '../../../src/base/clock.js';
import { SeqError } from '../../../src/base/errors.js';
import { GrpcChannel } from '../../../src/rpc/client/channel.js';
import { type GetRouteRequest, type GetRouteResponse, RouteServiceService } from '../../../src/rpc/gen/seqsvr/v1/seq.js';
import { type CallTarget, type OwnName, requireTarget, setTarget } from '../../../src/rpc/misdirected.js';
import { GrpcServer } from '../../../src/rpc/server/server.js';
import { Handlers } from '../../../src/rpc/server/service.js';

const OWN = 'a'.repeat(32);
const FORMER = 'b'.repeat(32);
const OTHER = 'c'.repeat(32);
const SELF: OwnName = { clusterId: OWN, formerClusterIds: [FORMER], node: 'alloc-1' };

describe('a call that names its target', () => {
  const rows: readonly (readonly [string, CallTarget, Partial<OwnName>, string | undefined])[] = [
    ['names nobody, as 0.1.0 and curl do', {}, {}, undefined],
    ['names this cluster and this node', { cluster: OWN, node: 'alloc-1' }, {}, undefined],
    ['names a cluster that this one was restored from', { cluster: FORMER }, {}, undefined],
    ['comes before the node knows its cluster', { cluster: OTHER }, { clusterId: undefined }, undefined],
    ['names another cluster', { cluster: OTHER, node: 'alloc-1' }, {}, 'cluster'],
    ['names a sibling of this node', { cluster: OWN, node: 'alloc-2' }, {}, 'node'],
  ];
  for (const [what, meant, self, outcome] of rows) {
    it(`is ${outcome === undefined ? 'served' : `refused as misdirected (${outcome})`} when it ${what}`, () => {
      const metadata = new Metadata();
      setTarget(metadata, meant);
      const error = caught(() => requireTarget(metadata, { ...SELF, ...self }));
      expect(error?.misdirected).to.equal(outcome);
      if (outcome !== undefined) expect(error).to.include({ code: 'UNAVAILABLE', definite: true });
    });
  }

  it('is told so over the wire, and the next one goes out on a new connection', async () => {
    let node = 'alloc-2';
    const peers = new Set<string>();
    const handlers = new Handlers({ clock: systemClock, onBug: (error) => expect.fail(String(error)), ownName: () => ({ ...SELF, node }) });
    const getRoute = handlers.unary<GetRouteRequest, GetRouteResponse>(() => ({ routing: undefined, routingDelta: undefined, sets: undefined }));
    const watched: typeof getRoute = (call, answer) => {
      peers.add(call.getPeer());
      getRoute(call, answer);
    };
    const services = [{ definition: RouteServiceService, implementation: { getRoute: watched } }];
    const server = await GrpcServer.start({ address: '127.0.0.1:0', services, clock: systemClock });
    const channel = new GrpcChannel({ address: server.address, clock: systemClock, target: () => ({ cluster: OWN, node: 'alloc-1' }) });
    try {
      const call = () => channel.call(RouteServiceService.getRoute, { setsVersion: 0n }, { timeoutMs: 5_000 });
      const error = await call().catch((thrown: unknown) => thrown);
      expect(SeqError.is(error, 'UNAVAILABLE') && error.misdirected).to.equal('node');
      node = 'alloc-1';
      await call();
      await call();
      expect(peers.size).to.equal(2);
    } finally {
      channel.close();
      server.cut();
    }
  });
});

function caught(act: () => void): SeqError | undefined {
  try {
    act();
    return undefined;
  } catch (error) {
    if (error instanceof SeqError) return error;
    throw error;
  }
}
