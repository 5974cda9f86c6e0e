import type { Clock } from '../../../src/base/clock.ts';
import type { SeqError } from '../../../src/base/errors.ts';
import type { Epoch, SectionId, Seq } from '../../../src/model/ids.ts';
import { type LeaseTerms, MARGIN_MAX_MS } from '../../../src/model/lease.ts';
import { leaseTermsToWire, versionFromWire } from '../../../src/rpc/codec/model.ts';
import {
  type ConfirmRequest,
  type ConfirmResponse,
  type DrainRequest,
  type DrainResponse,
  type LoadRequest,
  type LoadResponse,
  type RaiseRequest,
  type RaiseResponse,
  type RegisterRequest,
  type RegisterResponse,
  type ReleaseRequest,
  type ReleaseResponse,
  type RenewRequest,
  type RenewResponse,
  StoreServiceService,
  type WatchRequest,
  type WatchResponse,
} from '../../../src/rpc/gen/seqsvr/v1/store.ts';
import { GrpcServer } from '../../../src/rpc/server/server.ts';
import { Handlers } from '../../../src/rpc/server/service.ts';
import { errorToDetail } from '../../../src/rpc/status.ts';
import type { Caller } from '../../../src/store/client/client.ts';
import { assignmentToWire } from '../../harness/fixtures/assignment.ts';
import type { FakeStore } from '../../harness/fixtures/fake-store.ts';

/**
 * Lease terms for tests that use the real clock and do not retry. A busy machine can stall the process for longer than
 * the usual margin, and the AllocSvr then answers UNAVAILABLE until its next renewal.
 */
export const STALL_TOLERANT_TERMS = { marginMs: MARGIN_MAX_MS };

/**
 * Serves a FakeStore over real gRPC, as a StoreSvr that leads. `refuse` speaks first: what it returns is the answer.
 */
export function serveStore(options: {
  store: FakeStore;
  clock: Clock;
  refuse?: (method: string) => SeqError | undefined;
  address?: string;
  /** Overrides the lease terms of the store. */
  terms?: Partial<LeaseTerms>;
}): Promise<GrpcServer> {
  const { store, clock, terms } = options;
  const handlers = new Handlers({ clock, onBug: (error) => console.error(error) });
  const unary = <Request, Response>(method: string, answer: (request: Request) => Promise<Response>) =>
    handlers.unary<Request, Response>((request) => {
      const refusal = options.refuse?.(method);
      if (refusal !== undefined) throw refusal;
      return answer(request);
    });
  const implementation = {
    register: unary<RegisterRequest, RegisterResponse>('register', async () => {
      const { clusterId, geometry, raiseBy, lease } = await store.register();
      return { clusterId, geometry: { ...geometry }, raiseBy, lease: leaseTermsToWire({ ...lease, ...terms }) };
    }),
    renew: unary<RenewRequest, RenewResponse>('renew', async (request) => {
      const routingVersion = request.routingVersion === undefined ? undefined : versionFromWire(request.routingVersion);
      const { lease, assignment } = await store.renewOnce({ ...CALLER, routingVersion });
      return {
        probeAddresses: [],
        lease: leaseTermsToWire({ ...lease, ...terms }),
        assignment: assignment === undefined ? undefined : assignmentToWire(assignment),
      };
    }),
    raise: unary<RaiseRequest, RaiseResponse>('raise', async ({ raises }) => {
      const asks = raises.map(({ section, epoch, to }) => ({
        section: section as SectionId,
        epoch: Number(epoch) as Epoch,
        to: to as Seq,
      }));
      const outcomes = await store.raise({ ...CALLER, raises: asks });
      return {
        outcomes: outcomes.map((outcome) =>
          outcome.type === 'raised'
            ? { maxSeq: outcome.maxSeq, error: undefined }
            : { maxSeq: 0n, error: errorToDetail(outcome.error) },
        ),
      };
    }),
    release: unary<ReleaseRequest, ReleaseResponse>('release', ({ releases }) =>
      store.release({
        releases: releases.map((run) => ({
          firstSection: run.firstSection as SectionId,
          sectionCount: run.sectionCount,
          epoch: Number(run.epoch) as Epoch,
          trueMax: run.trueMax as Seq,
        })),
      }),
    ),
    drain: unary<DrainRequest, DrainResponse>('drain', async () => {
      const { assignment, successorCount } = await store.drain();
      return { assignment: assignmentToWire(assignment), successorCount };
    }),
    confirm: unary<ConfirmRequest, ConfirmResponse>('confirm', async ({ sections }) => {
      const owned = await store.confirm({
        sections: sections.map(({ section, epoch }) => ({
          section: section as SectionId,
          epoch: Number(epoch) as Epoch,
        })),
      });
      return { owned: [...owned] };
    }),
    load: unary<LoadRequest, LoadResponse>('load', async () => ({ assignment: assignmentToWire(await store.load()) })),
    watch: handlers.serverStream<WatchRequest, WatchResponse>((_request, stream) => {
      const refusal = options.refuse?.('watch');
      if (refusal !== undefined) throw refusal;
      const end = store.watch(undefined, {
        onAssignment: (assignment) => stream.write({ assignment: assignmentToWire(assignment) }),
        onEnd: () => stream.end(),
      });
      stream.on('cancelled', end).on('error', end);
    }),
  };
  return GrpcServer.start({
    address: options.address ?? '127.0.0.1:0',
    services: [{ definition: StoreServiceService, implementation }],
    clock,
  });
}

const CALLER = { allocId: 'a', incarnation: '0'.repeat(32) } as Caller;
