import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { join } from 'node:path';
import { context as contexts, SpanKind, trace } from '@opentelemetry/api';
import {
  AlwaysOnSampler,
  InMemorySpanExporter,
  NodeTracerProvider,
  type ReadableSpan,
  SimpleSpanProcessor,
} from '@opentelemetry/sdk-trace-node';
import { expect } from 'chai';
import { systemClock as clock } from '../../../src/base/clock.ts';
import { systemRandom as random } from '../../../src/base/random.ts';
import { onTracingFailure } from '../../../src/base/tracing.ts';
import { SeqClient } from '../../../src/client/client.ts';
import { type AllocConfig, parseConfig, type StoreConfig } from '../../../src/config/config.ts';
import { serveAlloc } from '../../../src/daemon/alloc.ts';
import type { ProcessContext, Running } from '../../../src/daemon/process.ts';
import { serveStore } from '../../../src/daemon/store.ts';
import { GrpcChannel } from '../../../src/rpc/client/channel.ts';
import { SeqServiceService } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { LogThreshold } from '../../../src/telemetry/log-level.ts';
import type { Log } from '../../../src/telemetry/log.ts';
import { freePorts } from '../../harness/ports.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { creating } from '../../harness/fixtures/creating.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

const UID = 123_456_789n;
const SPANS_LIMIT_MS = 20_000;

/**
 * A whole cluster in a process with an SDK. Each part looks for one when it is made, so the SDK is there first, and
 * gone for the tests after.
 */
describe('tracing spans', function () {
  this.timeout(30_000);
  const exporter = new InMemorySpanExporter();
  /** After the exporter, so that it has what it breaks on. */
  const breaking = { isOn: false, count: 0 };
  const broken = ({ name }: { readonly name: string }): void => {
    // The application's own span is its own business.
    if (!breaking.isOn || name === 'work') return;
    breaking.count += 1;
    throw new Error('a span processor of somebody else');
  };
  const failures: unknown[] = [];
  let folder: string;
  const running: Running[] = [];
  let client: SeqClient;

  before(async () => {
    const breaks = {
      onStart: () => undefined,
      onEnd: broken,
      forceFlush: () => Promise.resolve(),
      shutdown: () => Promise.resolve(),
    };
    new NodeTracerProvider({
      sampler: new AlwaysOnSampler(),
      spanProcessors: [new SimpleSpanProcessor(exporter), breaks],
    }).register();
    folder = temporaryFolder();
    const [peer, store, alloc] = await freePorts(3);
    const context: ProcessContext = {
      clock,
      random,
      log: { write: () => undefined, component: () => context.log } satisfies Log,
      logThreshold: new LogThreshold({ level: 'info', clock }),
      fail: (error) => {
        failures.push(error);
        throw error;
      },
    };
    const lines = [
      `role: store\nname: s1\ncluster: '${'c'.repeat(32)}'\nnodeId: 1\n` +
        `dataDir: ${join(folder, 's1')}\nlisten: '127.0.0.1:${store}'`,
      `peerListen: '127.0.0.1:${peer}'\n` +
        `members: [{id: 1, name: s1, peerAddress: '127.0.0.1:${peer}', address: '127.0.0.1:${store}'}]`,
      `geometry: {firstUid: ${UID}, lastUid: ${UID + 99n}, uidsPerSection: 10}\n` +
        'lease: 3s\nelection: 100ms\nheartbeat: 20ms\nraiseBy: 1000',
    ];
    running.push(await serveStore(parseConfig(lines.join('\n'), 'store.yaml') as StoreConfig, creating(context)));
    const allocText = `role: alloc\nname: a1\nlisten: '127.0.0.1:${alloc}'\nstores: ['127.0.0.1:${store}']\n`;
    running.unshift(await serveAlloc(parseConfig(allocText, 'alloc.yaml') as AllocConfig, context));
    client = await SeqClient.connect({ endpoints: [`127.0.0.1:${alloc}`], timeoutMs: 15_000 });
    await client.next(UID + 50n);
  });
  after(async () => {
    await client.close();
    for (const node of running) await node.stop();
    trace.disable();
    contexts.disable();
  });

  /** Runs `calls` within a span of the application, and gives the spans of that trace once `isWhole`. */
  async function traced(
    calls: () => Promise<unknown>,
    isWhole: (spans: readonly ReadableSpan[]) => boolean,
  ): Promise<readonly ReadableSpan[]> {
    const traceId = await trace.getTracer('application').startActiveSpan('work', async (span) => {
      await calls();
      span.end();
      return span.spanContext().traceId;
    });
    for (const endMs = clock.nowMs() + SPANS_LIMIT_MS; ;) {
      const spans = exporter.getFinishedSpans().filter((span) => span.spanContext().traceId === traceId);
      if (isWhole(spans)) return spans;
      if (clock.nowMs() > endMs) throw new Error(`spans are missing: ${spans.map(({ name }) => name).join(', ')}`);
      await new Promise<void>((resolve) => clock.defer(resolve));
    }
  }

  it('form one chain from the client call through the AllocSvr and Raft to store.fsync', async () => {
    const spans = await traced(
      () => client.nextRange(UID, 990),
      (all) => all.some(({ name }) => name === 'alloc.advance'),
    );
    expect(pathOf(spans, 'store.fsync')).to.deep.equal([
      'work',
      'client.nextRange',
      'client.attempt',
      'seqsvr.v1.SeqService/Exchange',
      'alloc.advance',
      'seqsvr.v1.StoreService/Raise',
      'raft.propose',
      'store.fsync',
    ]);
    const attempt = spans.find(({ name }) => name === 'client.attempt');
    expect(attempt?.attributes).to.include({
      'seqsvr.section': 0,
      'seqsvr.attempt': 1,
      'server.address': running[0]?.address,
    });
    expect([attempt?.kind, spans.find(({ name }) => name.endsWith('Exchange'))?.kind]).to.deep.equal([
      SpanKind.CLIENT,
      SpanKind.SERVER,
    ]);
  });

  it('contain only the hash of a uid, never the uid', async () => {
    const spans = await traced(
      () => client.next(UID),
      (all) => all.some(({ name }) => name.endsWith('Exchange')),
    );
    const hash = createHash('sha256').update(String(UID)).digest('hex').slice(0, 16);
    expect(spans.find(({ name }) => name === 'client.next')?.attributes).to.deep.equal({ 'seqsvr.uid_hash': hash });
    const told = spans.map(({ name, attributes, status, events }) => ({ name, attributes, status, events }));
    expect(JSON.stringify(told)).to.not.include(String(UID));
  });

  it('of one frame share a server span under the first attempt, to which the others link', async () => {
    const spans = await traced(
      () => Promise.all([client.next(UID + 1n), client.next(UID + 2n), client.next(UID + 3n)]),
      (all) => all.some(({ name }) => name.endsWith('Exchange')),
    );
    const servers = spans.filter(({ name }) => name.endsWith('Exchange'));
    expect(servers.map(({ attributes }) => attributes['seqsvr.operation_count'])).to.deep.equal([3]);
    const [first, ...others] = spans.filter(({ name }) => name === 'client.attempt');
    expect(servers[0]?.parentSpanContext?.spanId).to.equal(first?.spanContext().spanId);
    expect(others.map(({ links }) => links.map(({ context }) => context.spanId))).to.deep.equal([
      [first?.spanContext().spanId],
      [first?.spanContext().spanId],
    ]);
  });

  it('are not created on the client or servers for calls without an active span', async () => {
    exporter.reset();
    await Promise.all([client.next(UID), client.nextMany([UID, UID + 1n]), client.current(UID)]);
    expect(exporter.getFinishedSpans().map(({ name }) => name)).to.deep.equal([]);
  });

  it('do not leak their context: a later raise starts a new trace', async () => {
    const raisesSeen = () => exporter.getFinishedSpans().filter(({ name }) => name === 'alloc.advance');
    // A raise may have gone further than it had to, and then the next range needs none.
    const untilRaised = async (): Promise<void> => {
      for (let time = 0; time < 20 && raisesSeen().length === 0; time += 1) await client.nextRange(UID + 10n, 2_000);
    };
    exporter.reset();
    const traceIds = new Set(
      (await traced(untilRaised, () => raisesSeen().length > 0)).map((span) => span.spanContext().traceId),
    );
    exporter.reset();
    await untilRaised();
    const raises = raisesSeen();
    expect(raises.length).to.be.greaterThan(0);
    for (const raise of raises) {
      expect(raise.parentSpanContext).to.equal(undefined);
      expect(traceIds).to.not.include(raise.spanContext().traceId);
    }
  });

  it('join the trace of a unary caller, and record its error code in error.type', async () => {
    const channel = new GrpcChannel({ address: running[0]?.address ?? '', clock });
    const ask = { uid: 5n, count: 1, floor: 0n, strict: false, routingVersion: undefined, heardVersion: undefined };
    const spans = await traced(
      () => channel.call(SeqServiceService.next, ask, { timeoutMs: 5_000 }).catch(() => undefined),
      (all) => all.length === 2,
    );
    channel.close();
    const server = spans.find(({ kind }) => kind === SpanKind.SERVER);
    expect([server?.name, server?.attributes['error.type']]).to.deep.equal([
      'seqsvr.v1.SeqService/Next',
      'INVALID_ARGUMENT',
    ]);
  });

  it('survive a throwing SDK processor: calls are answered, no store exits, and it is logged once', async () => {
    const told: unknown[] = [];
    breaking.isOn = true;
    onTracingFailure((error) => told.push(error));
    try {
      await traced(
        () =>
          Promise.all([
            client.nextRange(UID + 30n, 5_000),
            client.nextMany([UID + 1n, UID + 2n]),
            client.current(UID),
            client.next(UID + 31n),
          ]),
        (spans) => spans.length > 0,
      );
      expect(await client.next(UID)).to.be.a('bigint');
    } finally {
      breaking.isOn = false;
    }
    expect(failures).to.deep.equal([]);
    expect(breaking.count).to.be.greaterThan(1);
    expect(told.length).to.equal(1);
  });

  it('are exported when Node is started with --import deploy/tracing.mjs', () => {
    const program = `
      import { trace } from '@opentelemetry/api';
      import { SeqClient } from './src/client/client.ts';
      import { MemorySeqServer } from './src/client/testing.ts';
      const server = await MemorySeqServer.start();
      const client = await SeqClient.connect({ endpoints: [server.address] });
      // One root in ten is sampled.
      for (let call = 0; call < 200; call += 1)
        await trace.getTracer('application').startActiveSpan('work', (span) =>
          client.next(1).finally(() => span.end()));
      await client.close();
      await server.close();`;
    const out = execFileSync(
      process.execPath,
      ['--import', './deploy/tracing.mjs', '--input-type=module', '-e', program],
      { cwd: projectRoot },
    );
    expect(String(out)).to.include("name: 'client.next'");
  });
});

/** The names from the first span of the trace down to this one. */
function pathOf(spans: readonly ReadableSpan[], name: string): string[] {
  const path: string[] = [];
  for (let span = spans.find((each) => each.name === name); span !== undefined;) {
    path.unshift(span.name);
    const parent = span.parentSpanContext?.spanId;
    span = spans.find((each) => each.spanContext().spanId === parent);
  }
  return path;
}
