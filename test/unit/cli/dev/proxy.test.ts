import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { anyFreePort, TcpProxy, isPortFree } from '../../../../src/cli/dev/proxy.ts';

describe('TcpProxy', () => {
  const closers: (() => unknown)[] = [];
  afterEach(async () => {
    for (const close of closers.splice(0).reverse()) await close();
  });

  async function open(targets: () => readonly number[]): Promise<TcpProxy> {
    const proxy = await TcpProxy.open({ port: 0, targets, clock: systemClock });
    closers.push(() => proxy.close());
    return proxy;
  }

  /** A server that answers each chunk with its own name in front. */
  async function backend(name: string): Promise<{ port: number; sockets: Socket[]; server: Server }> {
    const sockets: Socket[] = [];
    const server = createServer((socket) => {
      sockets.push(socket);
      socket.on('data', (chunk) => socket.write(`${name}:${chunk.toString()}`)).on('error', () => undefined);
    });
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    closers.push(() => {
      for (const socket of sockets) socket.destroy();
      return new Promise((resolve) => server.close(resolve));
    });
    return { port: (server.address() as AddressInfo).port, sockets, server };
  }

  async function ask(proxy: TcpProxy, text: string): Promise<string> {
    const socket = connect(proxy.port, '127.0.0.1');
    closers.push(() => socket.destroy());
    socket.on('error', () => undefined);
    socket.write(text);
    const [answer] = await Promise.race([once(socket, 'data'), once(socket, 'close').then(() => ['closed'])]);
    socket.destroy();
    return String(answer);
  }

  it('forwards bytes both ways', async () => {
    const { port } = await backend('a');
    expect(await ask(await open(() => [port]), 'hello')).to.equal('a:hello');
  });

  it('distributes connections evenly over the targets', async () => {
    const [a, b] = [await backend('a'), await backend('b')];
    const proxy = await open(() => [a.port, b.port]);
    const answers = [await ask(proxy, '1'), await ask(proxy, '1'), await ask(proxy, '1'), await ask(proxy, '1')];
    expect(answers.toSorted()).to.deep.equal(['a:1', 'a:1', 'b:1', 'b:1']);
  });

  it('tries the next target when one refuses the connection, without losing data', async () => {
    const free = await anyFreePort();
    const { port } = await backend('b');
    const proxy = await open(() => [free, free, port]);
    for (let turn = 0; turn < 3; turn += 1)
      expect(await ask(proxy, 'x'.repeat(1000))).to.equal(`b:${'x'.repeat(1000)}`);
  });

  it('reads the list of targets again for each connection', async () => {
    const [a, b] = [await backend('a'), await backend('b')];
    let targets = [a.port];
    const proxy = await open(() => targets);
    expect(await ask(proxy, '1')).to.equal('a:1');
    targets = [b.port];
    expect(await ask(proxy, '1')).to.equal('b:1');
  });

  it('closes the connection when there are no targets', async () => {
    expect(await ask(await open(() => []), '1')).to.equal('closed');
  });

  it('closes the client connection when the backend connection closes', async () => {
    const { port, sockets } = await backend('a');
    const proxy = await open(() => [port]);
    const socket = connect(proxy.port, '127.0.0.1');
    socket.write('1');
    await once(socket, 'data');
    for (const one of sockets) one.destroy();
    await once(socket, 'close');
  });

  it('closes the backend connection when the client resets its connection', async () => {
    const { port, server } = await backend('a');
    const proxy = await open(() => [port]);
    const accepted = once(server, 'connection');
    const socket = connect(proxy.port, '127.0.0.1');
    const [behind] = (await accepted) as [Socket];
    const closed = once(behind, 'close');
    socket.resetAndDestroy();
    await closed;
  });

  it('rejects a port in use with INVALID_ARGUMENT and the port number', async () => {
    const { port } = await backend('a');
    const refusal = await TcpProxy.open({ port, targets: () => [], clock: systemClock }).then(
      () => undefined,
      (error: unknown) => error,
    );
    expect(SeqError.is(refusal, 'INVALID_ARGUMENT')).to.equal(true);
    expect((refusal as SeqError).message).to.include(`port ${port} is in use`);
  });

  it('isPortFree distinguishes a free port from one in use', async () => {
    const { port } = await backend('a');
    expect(await isPortFree(port)).to.equal(false);
    expect(await isPortFree(await anyFreePort())).to.equal(true);
  });
});
