// load-main.ts ENDPOINTS [CREDENTIALS]: runs a checked load until stdin closes, in a process of its own so that it can
// enter a site's network. It prints a line when load flows, and then a SiteReport as JSON.
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { SeqClient } from '../../src/client/client.ts';
import { application, FollowLoad, type LoadReport } from '../harness/load/follow-load.ts';

/** `first` and `last` are numbers of the same counters from before and after the load, which link one to the next. */
export type SiteReport = LoadReport & Readonly<Record<'first' | 'last', readonly number[]>>;

const START_LIMIT_MS = 60_000;

const [endpoints = '', credentials] = process.argv.slice(2);
const pem = (name: string): string => readFileSync(join(credentials!, name), 'utf8');
const options = {
  endpoints: endpoints.split(','),
  ...(credentials === undefined ? {} : { tls: { ca: pem('ca.crt'), cert: pem('admin.crt'), key: pem('admin.key') } }),
};
const usage = application();
const client = await SeqClient.connect({ ...options, timeoutMs: START_LIMIT_MS });
const counters = [...usage.calledUids.slice(0, 12).map((uid) => client.uid(uid)), client.key('link')];
const sample = (): Promise<number[]> => Promise.all(counters.map(async (counter) => Number(await counter.next())));

const first = await sample();
const load = await FollowLoad.start({ ...options, usage });
console.log('flowing');
await once(process.stdin.resume(), 'end');
console.log(JSON.stringify({ ...(await load.finish()), first, last: await sample() } satisfies SiteReport));
await client.close();
