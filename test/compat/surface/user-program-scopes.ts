// A program written for release 0.6.0, which uses scopes, the visibility check and subscriptions. It is never changed
// to suit a later release.
import { SeqClient as SameClient } from 'seqsvr';
import {
  LateCommit,
  RolledBack,
  type Scope,
  type ScopeOptions,
  SeqClient,
  SeqError,
  type Subscription,
  type WriteManyOptions,
  type WriteOptions,
} from 'seqsvr/client';
import { MemorySeqServer } from 'seqsvr/testing';

await using server = await MemorySeqServer.start();
await using client = await SeqClient.connect({ endpoints: [server.address], isVisible: ({ key }) => key !== 'hidden' });
const [inbox, audit] = [client.key('inbox'), client.key('audit')];
const store = (): void => undefined;
const show = async (what: string): Promise<void> =>
  console.log(`${what}: stable ${await inbox.stable({ after: 0n })} and ${await audit.stable({ after: 0n })}`);

const ended: Scope = await client.scope(async (scope) => {
  await inbox.write(store);
  await client.writeMany([inbox], store, { scope } satisfies WriteManyOptions);
  await audit.write(store, { independent: true } satisfies WriteOptions);
  await client.scope(() => audit.write(store), { independent: true } satisfies ScopeOptions);
  await show(`open ${scope.isOpen}`);
  return scope;
});
await show(`open ${ended.isOpen}`);

const rollback = client.scope(async () => {
  await inbox.write(store);
  throw new RolledBack(new Error('duplicate key'));
});
await show(await rollback.catch(String));

const watch = client.watch([]);
const device: Subscription = watch.subscribe(inbox, 1n);
for await (const range of watch) {
  console.log(`read from ${range.after} to ${range.upTo}, for the device ${range.subscription === device}`);
  break;
}
device.close();

const hidden: unknown = await client
  .key('hidden')
  .write(store)
  .catch((error: unknown) => error);
console.log(`hidden: ${SeqError.is(hidden) && hidden.code}`);

const slow = client.scope(async () => {
  const seq = await inbox.write(store);
  return inbox.stable({ after: seq - 1n, waitMs: 30_000 });
});
const late: unknown = await slow.catch((error: unknown) => error);
if (!LateCommit.is(late)) throw new Error('the commit was not reported as late', { cause: late });
console.log(
  late.code,
  late.retryable,
  late.result,
  late.late.map(({ counter, seq }) => [counter.key, seq]),
);
console.log(`same class: ${SameClient === SeqClient}`);
