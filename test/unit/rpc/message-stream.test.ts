import { EventEmitter, once } from 'node:events';
import { createServer, type ServerHttp2Stream } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { gzipSync } from 'node:zlib';
import { status } from '@grpc/grpc-js';
import { expect } from 'chai';
import { systemClock as clock } from '../../../src/base/clock.ts';
import { GrpcChannel } from '../../../src/rpc/client/channel.ts';
import { exchangeCall } from '../../../src/rpc/codec/exchange.ts';
import { asIs } from '../../../src/rpc/codec/protobuf.ts';
import { PREFIX_BYTES, writeMessage } from '../../../src/rpc/message-reader.ts';
import {
  BURST_MESSAGES_MAX,
  ClientMessages,
  type MessageStream,
  serverMessages,
  UNSENT_MESSAGES_MAX,
} from '../../../src/rpc/message-stream.ts';
import { GrpcServer } from '../../../src/rpc/server/server.ts';
import { Handlers } from '../../../src/rpc/server/service.ts';
import { nextTurn } from '../../harness/until.ts';

const SIZES = [3_000, 0, 1, 600, 8_000, 16_384, 32_763, 32_764, 70_000];

/** Records what one end of a stream receives. */
class Inbox extends EventEmitter {
  readonly messages: Buffer[] = [];
  isEnded = false;
  readonly decode = asIs;
  readonly onMessage = (message: Buffer) => this.emit('message', message, this.messages.push(message));
  readonly onBroken = (error: Error) => expect.fail(error.message);
  readonly onDrain = () => this.emit('drain');
  readonly onEnd = () => this.emit('end', (this.isEnded = true));

  async received(count: number): Promise<void> {
    while (this.messages.length < count) await once(this, 'message');
  }
}

describe('a message stream', () => {
  const cleanUps: (() => unknown)[] = [];
  /** The messages that grpc-js has handled, at either end. */
  let grpcCount = 0;
  const counted = (bytes: Buffer) => {
    grpcCount += 1;
    return bytes;
  };
  const method = {
    ...exchangeCall,
    requestSerialize: counted,
    requestDeserialize: counted,
    responseSerialize: counted,
    responseDeserialize: counted,
  };

  afterEach(() => {
    for (const cleanUp of cleanUps.splice(0)) cleanUp();
    grpcCount = 0;
  });

  async function serve(
    inboxOf = () => new Inbox(),
    answer = (message: Buffer, stream: MessageStream): unknown => stream.write(message),
  ) {
    const exchange = new Handlers({ clock, onBug: (error) => expect.fail(String(error)) }).duplex<Buffer, Buffer>(
      (call) => {
        const inbox = inboxOf();
        const stream = serverMessages(call, inbox);
        inbox.on('message', (message) => answer(message, stream)).on('end', () => call.end());
      },
    );
    const server = await GrpcServer.start({
      address: '127.0.0.1:0',
      clock,
      services: [{ definition: { exchange: method }, implementation: { exchange } }],
    });
    cleanUps.push(() => server.cut());
    return server;
  }

  async function serveHttp2(answer: (stream: ServerHttp2Stream) => void) {
    const server = createServer().on('stream', (stream: ServerHttp2Stream) =>
      answer(stream.on('error', () => stream.destroy())),
    );
    await once(server.listen(0, '127.0.0.1'), 'listening');
    cleanUps.push(() => server.close());
    return { address: `127.0.0.1:${(server.address() as AddressInfo).port}` };
  }

  function open({ address }: { address: string }) {
    const channel = new GrpcChannel({ address, clock });
    const call = channel.duplexStream(method);
    const inbox = new Inbox();
    const code = new Promise((resolve) =>
      call.on('error', () => undefined).on('status', (ended) => resolve(ended.code)),
    );
    cleanUps.push(
      () => call.cancel(),
      () => channel.close(),
    );
    return { call, inbox, code, stream: new ClientMessages(call, inbox) };
  }

  it("bypasses grpc-js at both ends, except for the client's first message", async () => {
    const server = await serve();
    const { stream, inbox } = open(server);
    for (let count = 1; count <= 5; count++) {
      stream.write(Buffer.of(count));
      await inbox.received(count);
    }
    expect(grpcCount).to.equal(1);
    expect(server.underWay).to.include({ unfinishedRequests: 0, requestBytes: 0 });
  });

  it('keeps messages of all sizes intact and in order, on streams that write at the same time', async () => {
    const server = await serve();
    const clients = [open(server), open(server), open(server)];
    const scratch = Buffer.alloc(Math.max(...SIZES));
    const messageOf = (client: number, at: number) =>
      scratch.subarray(0, SIZES[at % SIZES.length]).fill(`${client} ${at};`);
    for (let at = 0; at < 100; at++) {
      for (const [client, { stream }] of clients.entries()) stream.write(messageOf(client, at));
      // The first reply comes while grpc-js still holds a backlog. Later the streams are idle before every second
      // write.
      if (at === 30) for (const { inbox } of clients) await inbox.received(1);
      if (at > 50 && at % 2 === 1) for (const { inbox } of clients) await inbox.received(at + 1);
    }
    for (const [client, { inbox, call, code }] of clients.entries()) {
      expect(inbox.messages.findIndex((message, at) => !message.equals(messageOf(client, at)))).to.equal(-1);
      call.end();
      expect(await code).to.equal(status.OK);
    }
  });

  it('delivers neither messages nor the end while paused', async () => {
    const served = new Inbox();
    let paused: MessageStream | undefined;
    const server = await serve(
      () => served,
      (message, stream) => (message.length === 0 ? stream.write(message) : (paused = stream).pause()),
    );
    const { stream, inbox, call, code } = open(server);
    stream.write(Buffer.of());
    await inbox.received(1);
    for (let count = 2; count <= 6; count++) stream.write(Buffer.of(count));
    call.end();
    for (let count = 2; count <= 6; count++) {
      await served.received(count);
      for (let turn = 0; turn < 20; turn++) await nextTurn();
      paused!.resume();
      expect(served.messages).to.have.length(count);
      if (count < 6) expect(served.isEnded).to.equal(false);
    }
    expect(await code).to.equal(status.OK);
  });

  for (const [what, sharesSlab, acceptedCounts] of [
    // A direct stream needs one more message to see that the slab has changed.
    ['UNSENT_MESSAGES_MAX', false, [UNSENT_MESSAGES_MAX - 1, UNSENT_MESSAGES_MAX]],
    ['BURST_MESSAGES_MAX if the messages share a slab', true, [BURST_MESSAGES_MAX - 1]],
  ] as const)
    it(`returns false from write at ${what}, and signals drain once they are sent`, async () => {
      const { stream, inbox } = open(await serve());
      stream.write(Buffer.of(0));
      await inbox.received(1);
      const answers = Array.from({ length: BURST_MESSAGES_MAX }, (_, at) => {
        if (at === 0 || !sharesSlab) useUpSlab();
        return stream.write(Buffer.of(1));
      });
      expect(answers.indexOf(false)).to.be.oneOf(acceptedCounts);
      await once(inbox, 'drain');
      expect(stream.write(Buffer.of(2))).to.equal(true);
    });

  it('reports each message as written, but only when the peer has room for it', async () => {
    let paused: MessageStream | undefined;
    const server = await serve(undefined, (message, stream) => {
      if (message.length === 1) (paused = stream).pause();
      stream.write(Buffer.of());
    });
    const { stream, inbox } = open(server);
    const written: string[] = [];
    const write = (name: string, size: number) =>
      new Promise((resolve) =>
        stream.write(Buffer.alloc(size), (error) => resolve(written.push(String(error ?? name)))),
      );
    await Promise.all([write('first', 0), inbox.received(1)]);
    await Promise.all([write('pausing', 1), inbox.received(2)]);
    // Where the messages go through grpc-js, it buffers about 30 of these.
    const names = Array.from({ length: 64 }, (_, at) => `large ${at}`);
    const large = names.map((name) => write(name, 70_000));
    for (let turn = 0; turn < 200; turn++) await nextTurn();
    expect(written).not.to.include(names.at(-1));
    paused!.resume();
    await Promise.all([...large, inbox.received(2 + names.length)]);
    expect(written).to.deep.equal(['first', 'pausing', ...names]);
  });

  it('reads replies that a proxy has compressed', async () => {
    const zipped = gzipSync('hello');
    const message = writeMessage(zipped, Buffer.alloc(PREFIX_BYTES + zipped.length)).fill(1, 0, 1);
    const proxy = await serveHttp2((stream) => {
      stream.respond({ 'content-type': 'application/grpc', 'grpc-encoding': 'gzip' });
      stream.on('data', () => stream.write(Buffer.concat([message, message])));
    });
    const { stream, inbox } = open(proxy);
    for (const count of [2, 4]) {
      stream.write(Buffer.of(1));
      await inbox.received(count);
    }
    expect(inbox.messages.join()).to.equal('hello,hello,hello,hello');
  });

  for (const [httpStatus, expected] of [
    [200, status.RESOURCE_EXHAUSTED],
    [503, status.UNAVAILABLE],
  ] as const) {
    it(`ends with ${status[expected]} on a web page with the status ${httpStatus}`, async () => {
      const proxy = await serveHttp2((stream) => {
        stream.respond({ ':status': httpStatus });
        stream.write('<html></html>');
      });
      const { code, inbox } = open(proxy);
      expect(await code).to.equal(expected);
      expect(inbox.messages).to.deep.equal([]);
    });
  }
});

/** Makes Node's buffer pool begin a new slab. */
function useUpSlab(): void {
  const { buffer } = Buffer.allocUnsafe(1);
  while (Buffer.allocUnsafe(256).buffer === buffer);
}
