import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect } from 'chai';
import { SeqClient } from 'seqsvr/client';
import { MemorySeqServer } from 'seqsvr/testing';
import { findProblems } from '../../../examples/inbox-sync/check.ts';
import { Device, type Received } from '../../../examples/inbox-sync/device.ts';
import { inboxesOf } from '../../../examples/inbox-sync/inbox.ts';
import type { Message, Database } from '../../../examples/inbox-sync/database.ts';
import { violation } from '../../harness/violation.ts';
import '../../harness/built-package.ts';

const message = (id: string, seq: bigint): Received => ({ id, type: 'text', seq: `${seq}`, place: `${seq}`, text: id });

describe('a device of examples/inbox-sync', () => {
  const [a, b] = [message('a', 1n), message('b', 2_000n)];
  const receipt: Received = { ...message('r', 2_001n), type: 'receipt', text: 'a' };
  const holding = (...rows: Received[]): Device => {
    const device = new Device('phone');
    device.copy.apply({ rows, resume: 'r9.1-1', reset: true, after: undefined });
    return device;
  };

  it('saves the cursor of the page, not its highest number', () => {
    expect(holding(a, b).cursor).to.equal(9n);
  });

  it('stores a resent message once, at its original position', () => {
    const resent = { ...a, seq: '3000' };
    expect([holding(a, b, resent).messages, holding(b, resent).messages]).to.deep.equal([
      [resent, b],
      [resent, b],
    ]);
  });

  it('replaces an edited message even if its number is unchanged, and hides a deleted one', () => {
    const edited = { ...a, text: 'edited' };
    expect(holding(a, b, edited, { ...b, type: 'tombstone' }).messages).to.deep.equal([edited]);
  });

  it('restores its messages, receipts and cursor from JSON, without rounding', () => {
    const large = message('c', 2n ** 63n - 1n);
    const device = new Device('tab', JSON.parse(JSON.stringify(holding(a, large, receipt).copy)));
    expect([device.messages, device.unread, device.cursor]).to.deep.equal([[a, large], [large], 9n]);
    expect(device.copy.resume).to.equal('r9.1-1');
  });

  it('counts the messages without a receipt as unread, whichever arrives first', () => {
    expect([holding(a, b, receipt).unread, holding(receipt, b, a).unread]).to.deep.equal([[b], [b]]);
  });

  it('fails the check for a missing, changed, misplaced or wrongly counted message', () => {
    const sent = [a, b].map((each) => ({ ...each, seq: BigInt(each.seq), isRead: false }));
    const devices = [
      holding(a, b),
      holding(b),
      holding(a, { ...b, text: 'c' }),
      holding({ ...a, place: '3000' }, b),
      holding(a, b, receipt),
    ];
    expect(devices.flatMap((device) => findProblems([device], sent))).to.deep.equal([
      "phone misses number 1, 'a'",
      "phone misses number 2000, 'b'",
      'phone shows another order',
      "phone counts 'a' wrongly",
    ]);
  });
});

describe('a long poll of examples/inbox-sync', () => {
  const rows = Array.from(
    { length: 20_000 },
    (_, at): Message => ({ id: `m${at}`, type: 'text', text: '', seq: BigInt(at + 1), place: 1n }),
  );

  for (const [title, rowCount, start, expected] of [
    ['stops the cursor at the end of a full page', 350, '0', [100, 100n]],
    ['fills a page with rows above the stable number, but no cursor above it', 350, '100', [100, 150n]],
    ['returns at most one page above the stable number', 20_000, '149', [100, 150n]],
  ] as const) {
    it(title, async () => {
      await using server = await MemorySeqServer.start();
      await using client = await SeqClient.connect({ endpoints: [server.address] });
      await Promise.all(rows.slice(0, 150).map(() => client.uid(1).write(() => undefined)));
      // The other rows are below the counter, but above the stable number.
      await client.uid(1).reserve();
      await client.uid(1).nextRange(rows.length);
      const read: Database['read'] = async (_uid, { after, limit }) =>
        rows.slice(Number(after), rowCount).slice(0, limit);
      const inboxes = inboxesOf(client, { read, inboxOf: async (uid) => uid } as Database);
      await using http = createServer((request, response) => void inboxes.sync(request, response));
      await once(http.listen(0, '127.0.0.1'), 'listening');
      const url = `http://127.0.0.1:${(http.address() as AddressInfo).port}/sync/1?resume=`;
      const get = async (resume: string) => (await (await fetch(url + resume)).json()) as { rows: []; resume: string };
      const page = await get((await get('')).resume.replace(/^r[^~]*/, `r${start}`));
      expect([page.rows.length, BigInt(/\d+/.exec(page.resume)![0])], violation('paging skips rows')).to.deep.equal(
        expected,
      );
    });
  }
});
