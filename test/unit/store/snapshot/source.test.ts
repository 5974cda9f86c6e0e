import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import type { SaveSnapshotResponse } from '../../../../src/rpc/gen/seqsvr/v1/admin.ts';
import type { StoreEvent } from '../../../../src/store/events.ts';
import { CHUNK_BYTES_MAX } from '../../../../src/store/peer/snapshot-receiver.ts';
import { metadataFromWire } from '../../../../src/store/snapshot/metadata.ts';
import { type CopiedNode, SnapshotSource, STALL_MAX_MS } from '../../../../src/store/snapshot/source.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { CLUSTER_ID } from '../../../harness/fixtures/store.ts';
import { usedCluster } from './fixture.ts';

const BYTES = 2 * CHUNK_BYTES_MAX + 5;

describe('SnapshotSource', () => {
  const clock = new VirtualClock();
  const store = usedCluster();
  const data = Buffer.alloc(BYTES, 7);
  let confirm: () => Promise<void>;
  let source: SnapshotSource;
  let refusals: unknown[];
  let events: StoreEvent[];

  beforeEach(() => {
    confirm = () => Promise.resolve();
    refusals = [];
    events = [];
    const node: CopiedNode = {
      state: store.state,
      *copyState() {
        yield;
        return { index: 9, term: 3, data, stateHash: 'ab', growth: undefined };
      },
      confirmLeadership: () => confirm(),
    };
    source = new SnapshotSource({ node, clock, observe: (event) => events.push(event) });
  });

  it('sends the metadata and then the data, ends the stream and emits backupSent', async () => {
    const reader = await begin();
    const [title, ...rest] = reader.got;
    expect(title?.part?.$case === 'title' && metadataFromWire(title.part.value)).to.deep.include({
      clusterId: CLUSTER_ID,
      index: 9,
      term: 3,
      totalBytes: BYTES,
    });
    expect(
      Buffer.concat(rest.map(({ part }) => (part?.$case === 'data' ? part.value : Buffer.alloc(0)))).equals(data),
    ).to.equal(true);
    expect(reader.isEnded).to.equal(true);
    expect(events).to.deep.equal([{ type: 'backupSent', index: 9, totalBytes: BYTES, takenAtMs: clock.wallMs() }]);
  });

  it('respects backpressure, and fails with UNAVAILABLE if the reader stalls for STALL_MAX_MS', async () => {
    const slow = await begin({ hasRoom: false });
    expect(events, 'it has not got all of it').to.deep.equal([]);
    expect(slow.got.length, 'the title and one chunk').to.equal(2);
    clock.advance(STALL_MAX_MS - 1);
    slow.tell('drain');
    expect(slow.got.length).to.equal(3);
    clock.advance(STALL_MAX_MS - 1);
    expect(refusals).to.deep.equal([]);
    clock.advance(1);
    expect(SeqError.is(refusals[0], 'UNAVAILABLE')).to.equal(true);
    slow.tell('drain');
    expect(slow.got.length, 'it is over').to.equal(3);
    expect((await begin()).isEnded, 'the next one has its turn').to.equal(true);
  });

  it('serves one reader at a time, and the next once that one has gone away', async () => {
    const first = await begin({ hasRoom: false });
    expect(() => source.send(new TestStream(true), () => undefined)).to.throw(
      SeqError,
      'another snapshot is being read',
    );
    first.tell('cancelled');
    expect((await begin()).isEnded).to.equal(true);
  });

  it('sends nothing before a quorum has confirmed the leader', async () => {
    confirm = () => Promise.reject(new SeqError('NOT_LEADER', 's1 does not lead'));
    const reader = await begin();
    expect([reader.got, SeqError.is(refusals[0], 'NOT_LEADER')]).to.deep.equal([[], true]);
  });

  async function begin({ hasRoom = true } = {}): Promise<TestStream> {
    const stream = new TestStream(hasRoom);
    source.send(stream, (error) => refusals.push(error));
    await clock.settle();
    return stream;
  }
});

class TestStream {
  readonly got: SaveSnapshotResponse[] = [];
  readonly #hasRoom: boolean;
  readonly #listeners = new Map<string, (() => void)[]>();
  isEnded = false;

  constructor(hasRoom: boolean) {
    this.#hasRoom = hasRoom;
  }

  write(response: SaveSnapshotResponse): boolean {
    this.got.push(response);
    return this.#hasRoom;
  }

  end(): void {
    this.isEnded = true;
  }

  on(event: string, listener: () => void): void {
    this.#listeners.set(event, [...(this.#listeners.get(event) ?? []), listener]);
  }

  tell(event: string): void {
    for (const listener of this.#listeners.get(event) ?? []) listener();
  }
}
