import type { Sample } from '../../../src/console/overview.js';
import { DEFAULT_GEOMETRY, sectionCountOf } from '../../../src/model/geometry.js';
import { parseAllocId, toEpoch } from '../../../src/model/ids.js';
import {
  AllocMember,
  AllocStatus,
  GetStatusResponse,
  NodeVitals,
  StoreMember,
  StoreStatus,
} from '../../../src/rpc/gen/seqsvr/v1/admin.js';

export interface SampleOptions {
  readonly allocCount?: number;
  /** The owners of equal ranges, as indexes of AllocSvrs. Their number must divide 42,950. */
  readonly owners?: readonly (number | undefined)[];
  /** The names of nodes that do not respond. */
  readonly silent?: readonly string[];
  readonly heardMsAgo?: bigint;
  /** Overrides for every node of the kind. */
  readonly status?: Partial<GetStatusResponse>;
  readonly store?: Partial<StoreStatus>;
  readonly alloc?: Partial<AllocStatus>;
  readonly vitals?: Partial<NodeVitals>;
}

const blank = <Message>(type: { decode(bytes: Uint8Array): Message }): Message => type.decode(new Uint8Array());

/** A cluster of the stores s1 (the leader), s2 and s3, and the AllocSvrs a1, a2 and so on. */
export function sampleOf(options: SampleOptions = {}): Sample {
  const { allocCount = 2, owners = [0, 1], silent = [], heardMsAgo = -1n } = options;
  const stores = [1, 2, 3].map((id) => ({ id, name: `s${id}`, address: `s${id}.test:7071` }));
  const allocs = Array.from({ length: allocCount }, (_, index) => ({
    id: parseAllocId(`a${index + 1}`),
    address: `a${index + 1}.test:7091`,
    zone: '',
  }));
  const runs = owners.map((alloc) => ({
    sectionCount: sectionCountOf(DEFAULT_GEOMETRY) / owners.length,
    alloc,
    epoch: toEpoch(1),
  }));
  const store = {
    ...blank(StoreStatus),
    level: 2,
    standing: 'voter',
    members: stores.map((member) => ({ ...blank(StoreMember), ...member, role: 'voter', isActive: true })),
    allocs: allocs.map((alloc) => ({ ...blank(AllocMember), ...alloc, state: 'joined', heardMsAgo })),
    ...options.store,
  };
  const common = {
    ...blank(GetStatusResponse),
    version: '0.2.0',
    vitals: { ...blank(NodeVitals), ...options.vitals },
    ...options.status,
  };
  const answer = (name: string, address: string, role: GetStatusResponse['role']): Sample['answers'][number] =>
    silent.includes(name)
      ? { address, status: undefined, error: 'timeout' }
      : { address, status: { ...common, name, role }, error: '' };
  return {
    table: { version: { generation: 1, value: 1 }, geometry: DEFAULT_GEOMETRY, allocs, stores, runs },
    answers: [
      ...stores.map(({ id, name, address }) =>
        answer(name, address, {
          $case: 'store',
          value: { ...store, nodeId: id, raftRole: id === 1 ? 'leader' : 'follower' },
        }),
      ),
      ...allocs.map(({ id, address }) =>
        answer(id, address, { $case: 'alloc', value: { ...blank(AllocStatus), isServing: true, ...options.alloc } }),
      ),
    ],
    decisions: [],
  };
}
