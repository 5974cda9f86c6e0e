// Follows inboxes with the Node client of the checkout in the first argument. devices.ts describes the rest.
import { createInterface } from 'node:readline';
import type { SeqClient } from '../../../src/client/client.ts';
import { clientOf } from '../../harness/releases/released.ts';

const [root = '', endpoints = '', ...counts] = process.argv.slice(2);
const [clientCount = 0, deviceCount = 0, devicesPerInbox = 0] = counts.map(Number);
const library = await clientOf({ root });
let stride = 1;

for (let first = 0; first < clientCount; first++)
  void follow(await library.SeqClient.connect({ endpoints: endpoints.split(',') }), first);
for await (const line of createInterface(process.stdin)) {
  stride = Number(line);
  console.log('ok');
}
process.exit(0);

async function follow(client: SeqClient, first: number): Promise<void> {
  const watch = client.watch([], { early: true });
  const devices = new Map<unknown, number>();
  for (let device = first; device < deviceCount; device += clientCount)
    devices.set(watch.subscribe(client.key(`inbox/${inboxOf(device)}`), 0n), device);
  for await (const ranges of watch.batches()) {
    let lines = '';
    for (const { subscription, after, showUpTo } of ranges) {
      const device = devices.get(subscription)!;
      if (inboxOf(device) % stride === 0) lines += `${device} ${after} ${showUpTo}\n`;
    }
    if (lines !== '') process.stdout.write(lines);
  }
}

function inboxOf(device: number): number {
  return Math.floor(device / devicesPerInbox);
}
