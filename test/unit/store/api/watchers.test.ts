import { EventEmitter } from 'node:events';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { NO_VERSION, type Version } from '../../../../src/model/version.ts';
import type { Assignment, WatchResponse } from '../../../../src/rpc/gen/seqsvr/v1/store.ts';
import { TableWatchers, type TableStream } from '../../../../src/store/api/watchers.ts';
import { run } from '../../../harness/fixtures/store.ts';

/** The stream of one AllocSvr, which reads when the test says so. */
class FakeStream extends EventEmitter implements TableStream {
  readonly written: WatchResponse[] = [];
  writableLength = 0;
  isEnded = false;

  write(response: WatchResponse): boolean {
    expect(this.isEnded, 'nothing is written after the end').to.equal(false);
    this.written.push(response);
    return true;
  }

  end(): void {
    this.isEnded = true;
  }
}

describe('TableWatchers', () => {
  let version: Version;
  let watchers: TableWatchers;

  beforeEach(() => {
    version = { generation: 5, value: 1 };
    watchers = new TableWatchers({ assignmentOf: ({ allocId }) => tableFor(allocId, version), version: () => version });
  });

  function watch(id: string, seen: Version = NO_VERSION): FakeStream {
    const stream = new FakeStream();
    watchers.add(stream, run(id), seen, { since: undefined, firstBlock: 0 });
    return stream;
  }

  it('sends the table to a new watcher only if its version is outdated', () => {
    expect(watch('a1').written.map(nameIn)).to.deep.equal(['a1@1']);
    expect(watch('a2', version).written).to.deep.equal([]);
    expect(
      watch('a3', { generation: 4, value: 99 }).written.map(nameIn),
      'a table of a former generation',
    ).to.deep.equal(['a3@1']);
  });

  it('pushes each new version once, with a separate assignment for each watcher', () => {
    const streams = [watch('a1'), watch('a2')];
    version = { generation: 5, value: 2 };
    watchers.push();
    watchers.push();
    expect(streams.map(({ written }) => written.map(nameIn))).to.deep.equal([
      ['a1@1', 'a1@2'],
      ['a2@1', 'a2@2'],
    ]);
  });

  it('pushes only versions that are newer than that of the watcher', () => {
    const stream = watch('a1', { generation: 5, value: 3 });
    for (const value of [2, 3, 7]) {
      version = { generation: 5, value };
      watchers.push();
    }
    expect(stream.written.map(nameIn)).to.deep.equal(['a1@7']);
  });

  it('ends the stream of a slow watcher, and keeps serving the others', () => {
    const [slow, well] = [watch('a1'), watch('a2')];
    slow.writableLength = 16;
    version = { generation: 5, value: 2 };
    watchers.push();
    expect([slow.isEnded, slow.written.length, well.isEnded, well.written.length]).to.deep.equal([true, 1, false, 2]);
    slow.writableLength = 0;
    version = { generation: 5, value: 3 };
    watchers.push();
    expect(slow.written.length).to.equal(1);
  });

  for (const event of ['cancelled', 'close', 'error'] as const) {
    it(`removes a watcher when its stream emits '${event}'`, () => {
      const stream = watch('a1');
      stream.emit(event, new Error('gone'));
      version = { generation: 5, value: 2 };
      watchers.push();
      expect(stream.written.length).to.equal(1);
    });
  }

  it('ends all streams on close()', () => {
    const streams = [watch('a1'), watch('a2')];
    watchers.close();
    version = { generation: 5, value: 2 };
    watchers.push();
    expect(streams.map(({ isEnded, written }) => [isEnded, written.length])).to.deep.equal([
      [true, 1],
      [true, 1],
    ]);
  });

  it('throws RESOURCE_EXHAUSTED beyond 10,000 watchers until one closes', () => {
    const streams = Array.from({ length: 10_000 }, () => watch('a1'));
    expect(() => watch('a2'))
      .to.throw(SeqError, '10000 AllocSvrs are already watching')
      .that.satisfies((error: SeqError) => error.code === 'RESOURCE_EXHAUSTED');
    streams[0]!.emit('close');
    expect(watch('a2').written.length).to.equal(1);
  });
});

function tableFor(id: string, { generation, value }: Version): Assignment {
  const routing = {
    version: { generation: BigInt(generation), value: BigInt(value) },
    geometry: undefined,
    allocs: [{ id, address: '', zone: '' }],
    runs: [],
    stores: [],
    clusterId: '',
    formerClusterIds: [],
    foundingId: '',
    grantMs: 0,
  };
  return { routing, windows: [], incoming: [] };
}

function nameIn({ assignment }: WatchResponse): string {
  return `${assignment?.routing?.allocs[0]?.id}@${assignment?.routing?.version?.value}`;
}
