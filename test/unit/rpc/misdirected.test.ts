import { Metadata } from '@grpc/grpc-js';
import { expect } from 'chai';
import { systemClock } from '../../../src/base/clock.ts';
import { SeqError } from '../../../src/base/errors.ts';
import { GrpcChannel } from '../../../src/rpc/client/channel.ts';
import {
  type GetRouteRequest,
  type GetRouteResponse,
  RouteServiceService,
} from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { type CallTarget, type OwnName, requireTarget, setTarget } from '../../../src/rpc/misdirected.ts';
import { GrpcServer } from '../../../src/rpc/server/server.ts';
import { Handlers } from '../../../src/rpc/server/service.ts';

const OWN = 'a'.repeat(32);
const FORMER = 'b'.repeat(32);
const OTHER = 'c'.repeat(32);
const FOUNDING = 'f'.repeat(32);
const SELF: OwnName = {
  cluster: { clusterId: OWN, foundingId: FOUNDING, formerClusterIds: [FORMER] },
  isFounded: true,
  node: 'alloc-1',
};

describe('a call that names its target', () => {
  const rows: readonly (readonly [string, CallTarget, Partial<OwnName>, string | undefined])[] = [
    ['has no target, as from curl', {}, {}, undefined],
    ['names this cluster and this node', { cluster: OWN, node: 'alloc-1' }, {}, undefined],
    ['names a cluster that this one was restored from', { cluster: FORMER }, {}, undefined],
    ['has no target and the node has no cluster id yet', {}, { cluster: undefined }, undefined],
    ['names this founding id', { founding: { clusterId: OWN, foundingId: FOUNDING } }, {}, undefined],
    [
      'names this cluster and the founding id of an unrelated one',
      { cluster: OWN, founding: { clusterId: OTHER, foundingId: OTHER } },
      {},
      undefined,
    ],
    [
      'names a cluster that never had a founding id',
      { founding: { clusterId: OWN } },
      { cluster: { clusterId: OWN } },
      undefined,
    ],
    [
      'names a former cluster whose founding id was lost in a restore',
      { founding: { clusterId: FORMER, foundingId: FOUNDING } },
      { cluster: { clusterId: OWN, formerClusterIds: [FORMER] } },
      undefined,
    ],
    [
      'names a founding id and the node has none',
      { founding: { clusterId: OWN, foundingId: FOUNDING } },
      { cluster: { clusterId: OWN } },
      'cluster',
    ],
    ['names another founding id', { founding: { clusterId: OWN, foundingId: OTHER } }, {}, 'cluster'],
    [
      'names a former cluster with another founding id',
      { founding: { clusterId: FORMER, foundingId: OTHER } },
      {},
      'cluster',
    ],
    ['has no founding id but the node has one', { founding: { clusterId: OWN } }, {}, 'cluster'],
    ['names another cluster', { cluster: OTHER, node: 'alloc-1' }, {}, 'cluster'],
    ['names another node of this cluster', { cluster: OWN, node: 'alloc-2' }, {}, 'node'],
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

  for (const [what, meant, self] of [
    ['its cluster id', { cluster: OWN }, { cluster: undefined }],
    ['its founding id', { founding: { clusterId: OWN } }, { cluster: { clusterId: OWN }, isFounded: false }],
  ] as const) {
    // Checks rule 33.
    it(`fails with UNAVAILABLE, not as misdirected, before the node has ${what}`, () => {
      const metadata = new Metadata();
      setTarget(metadata, meant);
      const error = caught(() => requireTarget(metadata, { ...SELF, ...self }));
      expect([error?.code, error?.definite, error?.misdirected]).to.deep.equal(['UNAVAILABLE', true, undefined]);
    });
  }

  it('fails as misdirected over gRPC at the wrong node, and the channel then reconnects', async () => {
    let node = 'alloc-2';
    const peers = new Set<string>();
    const handlers = new Handlers({
      clock: systemClock,
      onBug: (error) => expect.fail(String(error)),
      ownName: () => ({ ...SELF, node }),
    });
    const getRoute = handlers.unary<GetRouteRequest, GetRouteResponse>(() => ({
      routing: undefined,
      routingDelta: undefined,
      sets: undefined,
    }));
    const watched: typeof getRoute = (call, answer) => {
      peers.add(call.getPeer());
      getRoute(call, answer);
    };
    const services = [{ definition: RouteServiceService, implementation: { getRoute: watched } }];
    const server = await GrpcServer.start({ address: '127.0.0.1:0', services, clock: systemClock });
    const channel = new GrpcChannel({
      address: server.address,
      clock: systemClock,
      target: () => ({ cluster: OWN, node: 'alloc-1' }),
    });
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
