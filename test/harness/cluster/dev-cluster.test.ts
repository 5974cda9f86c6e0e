import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect } from 'node:net';
import { expect } from 'chai';
import { IS_WINDOWS } from '../platform.ts';
import { freePorts } from '../ports.ts';
import { skip } from '../skip.ts';

/** A launcher that is not interrupted ends by itself after this time. */
const LAUNCHER_LIFE_MS = 30_000;

describe('startDevCluster with a launcher', () => {
  it('interrupts the launcher when the test process is killed', async function () {
    if (IS_WINDOWS) skip(this, 'the test needs process groups');
    const [port] = await freePorts(1);
    const launcher = `
      const server = require('node:net').createServer((socket) => {
        process.once('SIGINT', () => socket.end('interrupted', () => process.exit()));
        socket.write('ready');
      });
      server.listen(${port}, '127.0.0.1', () => console.log('Ctrl-C stops'));
      setTimeout(() => process.exit(), ${LAUNCHER_LIFE_MS});`;
    const options = { port, folder: '.', launcher: { command: [process.execPath, '-e', launcher, '--'] } };
    const program = `
      const { startDevCluster } = await import(${JSON.stringify(new URL('./dev-cluster.ts', import.meta.url).href)});
      await startDevCluster(${JSON.stringify(options)});
      console.log('started');`;
    const test = spawn(process.execPath, [...process.execArgv, '--input-type=module', '-e', program], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    await once(test.stdout, 'data');
    const socket = connect(Number(port), '127.0.0.1').setEncoding('utf8');
    await once(socket, 'data');

    test.kill('SIGKILL');
    expect((await socket.toArray()).join('')).to.equal('interrupted');
  });
});
