import { once } from 'node:events';
import { connect, constants } from 'node:http2';
import { credentials, status } from '@grpc/grpc-js';
import { expect } from 'chai';
import { NextRequest, SeqServiceClient, SeqServiceService } from '../../src/rpc/gen/seqsvr/v1/seq.ts';
import { freeServePort, ServedNode } from '../harness/cluster/served-node.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';
import { pause, untilTrue } from '../harness/until.ts';

const LEAVING_COUNT = 1_500;
const STAYING_COUNT = 20;
const LIMIT_MS = 30_000;

describe('the gRPC port of a node whose client cancels calls', function () {
  this.timeout(120_000);
  let node: ServedNode;
  let address: string;

  beforeEach(async () => {
    const port = await freeServePort();
    address = `127.0.0.1:${port}`;
    node = new ServedNode(['serve', '--data', temporaryFolder(), '--port', `${port}`]);
    await node.logged('processReady');
  });
  afterEach(() => node.stop('SIGKILL'));

  for (const [when, waitsMs] of Object.entries({ 'that are open': [3_000, 3_000], 'that are queued': [0, 20, 100] })) {
    for (const hasDeadline of [true, false]) {
      const terms = hasDeadline ? 'with a deadline' : 'without a deadline';
      it(`keeps the other calls when long polls ${when} are cancelled, ${terms}`, async () => {
        const stub = new SeqServiceClient(address, credentials.createInsecure());
        const failures: string[] = [];
        const poll = (key: string) => {
          const counter = { $case: 'key', value: key } as const;
          const { path, requestSerialize, responseDeserialize } = SeqServiceService.stable;
          const request = { counter, after: 0n, waitMs: 60_000, strict: false, token: 0n };
          const options = hasDeadline ? { deadline: Date.now() + 100_000 } : {};
          return stub.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, options, (error) => {
            if (error?.code !== status.CANCELLED) failures.push(`${key}: ${error?.message ?? 'answered'}`);
          });
        };
        for (let device = 0; device < STAYING_COUNT; device++) poll(`staying/${device}`);
        for (const waitMs of waitsMs) {
          const calls = Array.from({ length: LEAVING_COUNT }, (_, device) => poll(`leaving/${device}`));
          await pause(waitMs);
          for (const call of calls) call.cancel();
        }
        await pause(1_000);
        const request = { ...NextRequest.decode(new Uint8Array()), count: 1 };
        const later = await new Promise((resolve) => stub.next(request, resolve));
        stub.close();
        expect(later, 'the connection is still read').to.equal(null);
        expect(failures).to.deep.equal([]);
        expect(node.stderr).not.to.match(/resetFlood|addressBlocked/);
      });
    }
  }

  for (const [when, waitMs] of Object.entries({ 'at once': 0, 'after they began': 10 })) {
    it(`closes a connection that floods it with calls which it resets ${when}, and logs why`, async () => {
      const session = connect(`http://${address}`).on('error', () => undefined);
      await once(session, 'remoteSettings');
      const headers = { ':method': 'POST', ':path': SeqServiceService.next.path, 'content-type': 'application/grpc' };
      const endMs = performance.now() + LIMIT_MS;
      while (!session.closed && !session.destroyed && performance.now() < endMs) {
        const calls = Array.from({ length: 90 }, () => session.request(headers).on('error', () => undefined));
        await pause(waitMs);
        for (const call of calls) call.close(constants.NGHTTP2_CANCEL);
      }
      await untilTrue(() => session.destroyed);
      expect(await node.logged('resetFlood')).to.include({ address: '127.0.0.1' });
    });
  }
});
