import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { GRPC_TESTED } from '../../src/rpc/server/grpc-internals.ts';
import { type DevCluster, startDevCluster } from '../harness/cluster/dev-cluster.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { UnknownGrpcFixture, UNKNOWN_VERSION } from './fixture.ts';

/** Where a gRPC server or client of ours is real. */
const SUITES = [
  'rpc/server/server',
  'rpc/client/channel',
  'rpc/message-stream',
  'rpc/auth/tls',
  'rpc/server/unary-call',
  'alloc/server',
  'alloc/api/exchange-wire',
  'store/api/store-service',
  'store/api/placement-service',
  'store/client/client',
  'store/server',
  'store/peer/transport',
  'client/client',
  'client/routing/set',
  'client/testing',
  'daemon/tls-cluster',
  'gateway/http/access',
].map((name) => join('test', 'unit', `${name}.test.ts`));
/** Tests of what only the internals of grpc-js give, and of words that are its own. */
const LEFT_OUT = [
  // grpc-js allows no bursts.
  'at BURST_MESSAGES_MAX',
  'bypasses grpc-js',
  // A connection ends without notice.
  'when the certificate of the server has expired',
  'lets a call in flight finish, but only within expiryGraceMs',
  // The status stands behind the headers, and deadlines count by the real clock.
  'with the compressed flag set',
  'passes deadlineMs to the handler, and sets no timer for a synchronous response',
  'ends with DEADLINE_EXCEEDED at its grpc-timeout, and a late response is discarded',
  'a message above the gRPC size limit',
  // Nothing counts PING frames.
  'blocks a caller with the role client after another caller at its IP address floods PING frames',
  // It is over at once.
  'keeps a stream open whose grpc-timeout is',
  // It is.
  'sends grpc-accept-encoding: identity in the headers of a stream',
];

describe('with a grpc-js that has different internals', function () {
  this.timeout(400_000);
  let fixture: UnknownGrpcFixture;
  let cluster: DevCluster | undefined;

  before(function () {
    fixture = new UnknownGrpcFixture();
  });
  after(async () => {
    await cluster?.stop();
    fixture?.remove();
  });

  it('a cluster serves, and each node logs grpcServedPlainly once', async () => {
    const program = join(fixture.root, 'src', 'cli', 'main.ts');
    const dev = await startDevCluster({ program, flags: ['--stores', '1', '--allocs', '1'] });
    cluster = dev;
    const ask = async (...words: string[]): Promise<Record<string, unknown>> => {
      const { code, out, talk } = await dev.seqctl(...words, '-o', 'json');
      expect(code, talk).to.equal(0);
      return JSON.parse(out) as Record<string, unknown>;
    };
    const [first, second] = [await ask('seq', 'next', '42'), await ask('seq', 'next', '42')];
    expectSeq(BigInt(String(second['seq'])), BigInt(String(first['seq'])) + 1n);
    // The supervisor has one, too, and serves no gRPC.
    const logs = readdirSync(join(dev.folder, 'logs')).filter((name) => /^(store|alloc)-/.test(name));
    expect(logs).to.have.length(2);
    for (const log of logs) {
      const lines = readFileSync(join(dev.folder, 'logs', log), 'utf8').split('\n');
      const told = lines
        .filter((line) => line.includes('"event":"grpcServedPlainly"'))
        .map((line) => JSON.parse(line) as object);
      expect(told, log).to.have.length(1);
      expect(told[0]).to.include({ level: 'warn', found: UNKNOWN_VERSION, tested: GRPC_TESTED });
    }
  });

  it('the gRPC server and client tests pass, except those in LEFT_OUT', async () => {
    // Mocha only warns about a missing file.
    expect(SUITES.filter((suite) => !existsSync(join(fixture.root, suite)))).to.deep.equal([]);
    const mocha = join('node_modules', 'mocha', 'bin', 'mocha.js');
    const args = [mocha, ...SUITES, '--grep', LEFT_OUT.join('|'), '--invert', '--reporter', 'dot', '--exit'];
    const child = spawn(process.execPath, args, { cwd: fixture.root, stdio: ['ignore', 'pipe', 'pipe'] });
    let said = '';
    for (const output of [child.stdout, child.stderr]) output.on('data', (chunk) => (said += String(chunk)));
    const [code] = (await once(child, 'close')) as [number];
    expect(code, said).to.equal(0);
    expect(Number(/(\d+) passing/.exec(said)?.[1]), said).to.be.above(200);
  });
});
