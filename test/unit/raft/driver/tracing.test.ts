import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { context, trace } from '@opentelemetry/api';
import {
  AlwaysOnSampler,
  InMemorySpanExporter,
  NodeTracerProvider,
  SimpleSpanProcessor,
} from '@opentelemetry/sdk-trace-node';
import { expect } from 'chai';
import { ProposalSpans } from '../../../../src/raft/driver/tracing.ts';
import { bytesOf } from '../../../harness/fixtures/raft-storage.ts';
import { projectRoot } from '../../../harness/project-root.ts';
import { DriverFixture } from './fixture.ts';

describe('ProposalSpans', () => {
  const exporter = new InMemorySpanExporter();
  before(() => {
    new NodeTracerProvider({
      sampler: new AlwaysOnSampler(),
      spanProcessors: [new SimpleSpanProcessor(exporter)],
    }).register();
  });
  beforeEach(() => exporter.reset());
  after(() => {
    trace.disable();
    context.disable();
  });

  /** Names of the spans below a proposal, with the follower that they are about. */
  function seen(): string[] {
    const proposal = exporter.getFinishedSpans().find(({ name }) => name === 'raft.propose');
    return exporter
      .getFinishedSpans()
      .filter(
        ({ parentSpanContext }) =>
          proposal !== undefined && parentSpanContext?.spanId === proposal.spanContext().spanId,
      )
      .map(({ name, attributes }) => `${name} ${String(attributes['seqsvr.node_id'] ?? '')}`.trim())
      .sort();
  }

  it('records store.fsync, and a raft.append span per follower that ends with its acknowledgement', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const [one, other] = fixture.nodes.filter((node) => node !== leader);
    other?.storage.hold();
    void leader.driver.propose(bytesOf('in no trace'));
    await fixture.clock.settle();
    await trace.getTracer('test').startActiveSpan('work', async (span) => {
      void leader.driver.propose(bytesOf('traced'));
      span.end();
    });
    await fixture.clock.settle();
    // Committed by two; the third has it, but not on its disk.
    expect(seen()).to.deep.equal([`raft.append ${one?.id}`, 'store.fsync']);
    other?.storage.release();
    await fixture.clock.settle();
    expect(seen()).to.deep.equal([`raft.append ${one?.id}`, `raft.append ${other?.id}`, 'store.fsync'].sort());
  });

  it('ends an append span on its acknowledgement, or with UNAVAILABLE on a reply of a later term', async () => {
    const spans = ProposalSpans.find() as ProposalSpans;
    const commands = [1, 2, 3].map((index) => ({
      index,
      term: 1,
      type: 'normal' as const,
      data: bytesOf(`c${index}`),
    }));
    const answer = { type: 'appendReply', from: 2, to: 1, hintIndex: 0, hintTerm: 0 } as const;
    await trace.getTracer('test').startActiveSpan('work', async () => {
      const { promise: committed, resolve: commit } = Promise.withResolvers<void>();
      const results = commands.map(({ data }) => spans.trace(data, () => committed));
      for (const entry of commands)
        spans.sent({
          type: 'append',
          from: 1,
          to: 2,
          term: 1,
          previousIndex: entry.index - 1,
          previousTerm: 1,
          commitIndex: 0,
          entries: [entry],
        });
      spans.answered({ ...answer, term: 1, index: 0, rejected: true });
      expect(ended()).to.deep.equal([]);
      spans.answered({ ...answer, term: 1, index: 2, rejected: false });
      expect(ended()).to.deep.equal(['', '']);
      spans.answered({ ...answer, term: 2, index: 9, rejected: false });
      expect(ended()).to.deep.equal(['', '', 'UNAVAILABLE']);
      commit();
      await Promise.all(results);
    });
  });

  /** What the spans of appends that are over came to. */
  function ended(): string[] {
    const spans = exporter.getFinishedSpans().filter(({ name }) => name === 'raft.append');
    return spans.map(({ status }) => status.message ?? '');
  }
});

describe('the trace hook of the Raft core', () => {
  it('is guarded at every call, so that no argument is evaluated without a listener', () => {
    const folder = join(projectRoot, 'src', 'raft');
    const calls = readdirSync(folder)
      .filter((name) => name.endsWith('.ts'))
      .flatMap((name) => readFileSync(join(folder, name), 'utf8').split('\n'))
      .filter((line) => /\btrace\b.*\(/.test(line) && !/^\s*(\*|\/\*|\/\/)|import|=>/.test(line));
    expect(calls.length).to.be.above(9);
    expect(calls.filter((line) => !/options\.trace(\?\.\(| !== undefined)/.test(line))).to.deep.equal([]);
  });
});
