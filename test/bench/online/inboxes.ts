interface StoredRecord {
  readonly seq: number;
  /** When the write returned. */
  writtenAtMs: number;
}

/** Stands in for the database, and knows which records each device has not read yet. */
export class Inboxes {
  unreadCount = 0;
  longestDeliveryMs = 0;
  readonly #devicesPerInbox: number;
  readonly #unread = new Map<number, readonly StoredRecord[]>();

  constructor(devicesPerInbox: number) {
    this.#devicesPerInbox = devicesPerInbox;
  }

  /** The caller sets the time of the returned record, if its delivery is to be timed. */
  store(inbox: number, seq: bigint): StoredRecord {
    const record = { seq: Number(seq), writtenAtMs: Number.POSITIVE_INFINITY };
    for (let device = inbox * this.#devicesPerInbox; device < (inbox + 1) * this.#devicesPerInbox; device++)
      this.#unread.set(device, [...(this.#unread.get(device) ?? []), record]);
    this.unreadCount += this.#devicesPerInbox;
    return record;
  }

  read(
    device: number,
    { after, showUpTo }: { readonly after: number; readonly showUpTo: number },
    nowMs: number,
  ): void {
    const left: StoredRecord[] = [];
    for (const record of this.#unread.get(device) ?? []) {
      if (record.seq <= after || record.seq > showUpTo) left.push(record);
      else {
        this.unreadCount -= 1;
        this.longestDeliveryMs = Math.max(this.longestDeliveryMs, nowMs - record.writtenAtMs);
      }
    }
    this.#unread.set(device, left);
  }
}
