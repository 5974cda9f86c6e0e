// Runs in an application's pod. It reads its options as one line, prints a line once the load flows, and prints the
// report after the next line.
import { createInterface } from 'node:readline';
import { application, FollowLoad } from '../harness/load/follow-load.ts';

const lines = createInterface(process.stdin)[Symbol.asyncIterator]();
const load = await FollowLoad.start({ ...JSON.parse((await lines.next()).value!), usage: application() });
console.log('started');
await lines.next();
console.log(JSON.stringify(await load.finish()));
