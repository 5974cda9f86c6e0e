// Echoes a message over loopback on two threads, and prints the time of a round trip as JSON. See slowdown.ts.
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { isMainThread, parentPort, Worker } from 'node:worker_threads';

/** The time limits of the tests assume two cores, so a machine with fewer counts as slower. */
const THREAD_COUNT = 2;
const WARM_UP_TRIPS = 3_000;
const MEASURED_TRIPS = 8_000;
const MESSAGE = Buffer.alloc(64);

await (isMainThread ? measure() : echo());

async function measure() {
  const workers = Array.from({ length: THREAD_COUNT }, () => new Worker(new URL(import.meta.url)));
  const replies = () => Promise.all(workers.map((worker) => once(worker, 'message')));
  await replies();
  const [startMs, startUsage] = [performance.now(), process.cpuUsage()];
  for (const worker of workers) worker.postMessage('go');
  const longestMs = Math.max(...(await replies()).flat());
  const { user, system } = process.cpuUsage(startUsage);
  const wallUs = ((performance.now() - startMs) * 1_000) / MEASURED_TRIPS;
  console.log(JSON.stringify({ wallUs, cpuUs: (user + system) / (THREAD_COUNT * MEASURED_TRIPS), longestMs }));
  await Promise.all(workers.map((worker) => worker.terminate()));
}

async function echo() {
  const server = createServer({ noDelay: true }, (accepted) => accepted.pipe(accepted)).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const socket = connect({ host: '127.0.0.1', port: (server.address() as AddressInfo).port, noDelay: true });
  const travel = async (count: number) => {
    let longestMs = 0;
    for (let trip = 0; trip < count; trip++) {
      const startMs = performance.now();
      socket.write(MESSAGE);
      await once(socket, 'data');
      longestMs = Math.max(longestMs, performance.now() - startMs);
    }
    parentPort!.postMessage(longestMs);
  };
  await travel(WARM_UP_TRIPS);
  await once(parentPort!, 'message');
  await travel(MEASURED_TRIPS);
}
