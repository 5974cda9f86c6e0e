const ATTEMPT_LIMIT_MS = 15_000;
const RETRY_AFTER_MS = 1_000;
const CHANGES_MAX = 1_000;
/** A proxy may answer with these although the change is valid. */
const TRANSIENT_STATUSES = [408, 429];

/**
 * Sends the changes of an inbox one at a time, in the order in which they were made. Each stays in localStorage until a
 * server has answered it, so it outlasts a reload and a closed tab. Any tab may send it, because a repeat is harmless.
 * A refused change stays there until the user dismisses it, and blocks no other.
 */
export class Outbox {
  #inboxUrl;
  #onChange;
  #isSending = false;
  /** The changes that a server has stored, but that the sync has not delivered yet. */
  #confirmed = [];

  /** Calls `onChange()` when the pending or the refused changes differ. */
  constructor(inboxUrl, onChange) {
    this.#inboxUrl = inboxUrl;
    this.#onChange = onChange;
    addEventListener('storage', () => this.#wake());
    void this.#sendAll();
  }

  /** Returns the changes that the device does not show yet, oldest first. */
  pendingFor(device) {
    const hasArrived = ({ id, seq }) => seq <= device.cursor || seq <= BigInt(device.copy.get(id)?.seq ?? 0);
    this.#confirmed = this.#confirmed.filter((change) => !hasArrived(change));
    return [...this.#confirmed, ...this.#unsent()];
  }

  /** Queues a change of the message with this `id` and `version`. Throws if the change cannot be kept. */
  add({ id, version: seen = 0 }, { method, body }) {
    const unsent = this.#unsent();
    if (unsent.length >= CHANGES_MAX) throw new Error(`${CHANGES_MAX} changes are already waiting for a server`);
    // An attempt that has timed out may still arrive after later edits. Its lower version then loses at the server.
    const version = Math.max(Date.now(), seen + 1, ...[...this.#confirmed, ...unsent].map((it) => it.version + 1));
    // With a key for each change, tabs cannot overwrite each other's.
    const key = `${this.#inboxUrl}/outbox/${crypto.randomUUID()}`;
    localStorage.setItem(key, JSON.stringify({ key, id, method, body, version }));
    this.#wake();
  }

  get refused() {
    return this.#kept().filter(({ refusal }) => refusal !== undefined);
  }

  dismiss(key) {
    localStorage.removeItem(key);
    this.#onChange();
  }

  #unsent() {
    return this.#kept().filter(({ refusal }) => refusal === undefined);
  }

  #kept() {
    return Object.entries(localStorage)
      .filter(([key]) => key.startsWith(`${this.#inboxUrl}/outbox/`))
      .map(([, json]) => JSON.parse(json))
      .sort((one, other) => one.version - other.version);
  }

  #wake() {
    this.#onChange();
    void this.#sendAll();
  }

  async #sendAll() {
    if (this.#isSending) return;
    this.#isSending = true;
    for (let change; (change = this.#unsent()[0]) !== undefined;) {
      const answer = await this.#send(change).catch((error) => console.warn('a change will be sent again', error));
      if (answer === undefined) {
        await new Promise((resolve) => setTimeout(resolve, RETRY_AFTER_MS));
        continue;
      }
      localStorage.removeItem(change.key);
      if (answer.seq === undefined) this.#keepRefused({ ...change, refusal: answer.error });
      else this.#confirmed.push({ ...change, seq: BigInt(answer.seq) });
      this.#onChange();
    }
    this.#isSending = false;
  }

  #keepRefused(change) {
    try {
      localStorage.setItem(change.key, JSON.stringify(change));
    } catch (error) {
      console.warn('cannot keep a refused change', change, error);
    }
  }

  /** Returns the server's verdict, and throws without one. */
  async #send({ id, method, body, version }) {
    const request = {
      method,
      body,
      headers: { 'edit-version': version },
      signal: AbortSignal.timeout(ATTEMPT_LIMIT_MS),
    };
    const response = await fetch(`${this.#inboxUrl}/messages/${id}`, request);
    if (response.status >= 500 || TRANSIENT_STATUSES.includes(response.status))
      throw new Error(`the answer had the status ${response.status}`);
    const isJson = response.ok || response.headers.get('content-type') === 'application/json';
    return isJson ? response.json() : { error: `the answer had the status ${response.status}` };
  }
}
