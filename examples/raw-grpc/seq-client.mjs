// A client of seqsvr as one would write it in any language that has gRPC: from the .proto files alone, nothing of our library.
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { credentials, loadPackageDefinition, Metadata, status } from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';

/** How often in a row a NOT_OWNER is followed: two nodes that point at each other must not keep a call busy. */
const HOPS_MAX = 3;
/** One try of a call, in ms; the whole call has `timeoutMs`. */
const TRY_TIMEOUT_MS = 2_000;
/** Waits between tries grow from the first to the second of these, in ms, with jitter. */
const BACKOFF_MS = [20, 1_000];
/** What a NextManyRequest may have. */
const UIDS_PER_REQUEST_MAX = 10_000;
/** How often write() stores a record that keeps being late. */
const WRITES_MAX = 3;
/** A Watch stream without a heartbeat for this long is given up, in ms. */
const SILENCE_MAX_MS = 3_000;

/** What a server said in the trailer `seqsvr-error-bin`, or a bare gRPC status, which never says what was done. */
export class SeqsvrError extends Error {
  /** `isSaid`: by a server, in an ErrorDetail. */
  constructor({ code, definite, message, redirectAddress = '', retryAfterMs = 0 }, isSaid = false) {
    super(`${code}: ${message}`);
    Object.assign(this, { code, definite, redirectAddress, retryAfterMs, isSaid });
  }
}

/** Trying again is safe for all calls here: a lost reply costs a gap, never a repeat. */
const RETRYABLE = new Set(['NOT_OWNER', 'UNAVAILABLE', 'TIMEOUT', 'RESOURCE_EXHAUSTED', 'CLOSED']);

/** Of two failures in a row the one to tell: a server's own words say more than gRPC's, and those about a time that was over say least. */
function moreTelling(before, error) {
  const rank = ({ isSaid, code }) => (isSaid || !RETRYABLE.has(code) ? 2 : code === 'TIMEOUT' ? 0 : 1);
  if (before === undefined || rank(before) <= rank(error)) return error;
  // The later try may have done what the one before certainly did not.
  return Object.assign(before, { definite: before.definite && error.definite });
}

/** A `counter` is a uid, such as 42n, or a key, such as { key: 'inbox/ada' }. */
export class RawSeqClient {
  /** What it did beside plain calls. */
  counts = { tablesLearned: 0, redirectsFollowed: 0, retries: 0 };
  #protos;
  #seeds;
  #timeoutMs;
  #table;
  #clients = new Map();

  /** `protoDir` has the folder seqsvr/v1 with the published files; `seeds` are addresses of any nodes. */
  constructor({ protoDir, seeds, timeoutMs = 10_000 }) {
    // 64-bit fields as text: a JavaScript number would lose digits above 2^53.
    this.#protos = loadSync('seqsvr/v1/seq.proto', { includeDirs: [protoDir], longs: String, enums: String, defaults: true });
    this.#seeds = seeds;
    this.#timeoutMs = timeoutMs;
  }

  /** `count` neighbouring numbers: { first, last }. All are above `floor`, the highest number that the caller has seen. */
  async next(counter, { count = 1, floor = 0n } = {}) {
    const { first, last } = await this.#onOwner(counter, isKey(counter) ? 'NextKey' : 'Next', { count, floor: `${floor}` });
    return { first: BigInt(first), last: BigInt(last) };
  }

  /** The last number handed out, and if it is exact: { seq, exact }. */
  async current(counter) {
    const { seq, exact } = await this.#onOwner(counter, isKey(counter) ? 'CurrentKey' : 'Current', {});
    return { seq: BigInt(seq), exact };
  }

  /** A number for each uid, in the order asked: a bigint or a SeqsvrError each. One request for each owner. */
  async nextMany(uids) {
    const deadline = Date.now() + this.#timeoutMs;
    const answers = Array.from({ length: uids.length });
    let places = uids.map((_, place) => place);
    for (let tries = 0; places.length > 0; tries++) {
      if (tries > 0) await this.#pause(tries, 0, deadline);
      const groups = await this.#byOwner(uids, places, deadline);
      await Promise.all([...groups].map(([address, group]) => this.#nextGroup(address, { uids, group, answers, deadline })));
      const isLate = Date.now() >= deadline;
      places = isLate ? [] : places.filter((place) => RETRYABLE.has(answers[place].code));
    }
    return answers;
  }

  /** Reserves a number, runs `store(seq)` and settles it. `store` must be an upsert: a late record is stored again. */
  async write(counter, store) {
    for (let attempt = 0; attempt < WRITES_MAX; attempt++) {
      const id = randomUUID();
      const elapsedMs = stopwatch();
      const { seq, lastsMs } = await this.#onOwner(counter, 'Reserve', { id });
      if (elapsedMs() >= lastsMs) continue;
      // If this throws, the record may still be committed. The reservation is NOT settled, and expires.
      await store(BigInt(seq));
      const wasQuick = elapsedMs() < lastsMs;
      // The owner decides. Our own clock counts only if the owner is unreachable or does not know this number.
      const isInTime = await this.#onOwner(counter, 'Settle', { id }).then(
        (settled) => (settled.seq === seq ? settled.outcome === 'SETTLE_OUTCOME_IN_TIME' : wasQuick),
        () => wasQuick,
      );
      if (isInTime) return BigInt(seq);
    }
    throw new SeqsvrError({ code: 'TIMEOUT', definite: false, message: `the record was late ${WRITES_MAX} times` });
  }

  /** How far a reader may read, at least `after`. Ask BEFORE reading. */
  async stable(counter, after = 0n) {
    const { stable, latest, latestStableInMs } = await this.#onOwner(counter, 'Stable', { after: `${after}` });
    // A new owner does not know yet, but `latest` becomes stable by time alone.
    if (stable === undefined) await sleep(latestStableInMs);
    const upTo = BigInt(stable ?? latest);
    return upTo > after ? upTo : after;
  }

  /** Yields the stable number whenever it rises above `after`. One stream could watch many counters of an owner. */
  async *watch(counter, after = 0n) {
    let cursor = after;
    for (let tries = 1; ; tries++) {
      try {
        for await (const stable of this.#watchOwner(counter, cursor)) {
          if (stable <= cursor) continue;
          [cursor, tries] = [stable, 1];
          yield cursor;
        }
      } catch (error) {
        if (!RETRYABLE.has(error.code)) throw error;
      }
      await this.#pause(tries, 0, Infinity);
    }
  }

  close() {
    for (const client of this.#clients.values()) client.close();
  }

  /** Yields stable numbers until the counter moves or its owner fails. */
  async *#watchOwner(counter, after) {
    // This makes progress even if owners change too often for any of them to know the stable number.
    yield await this.stable(counter, after);
    const { address } = await this.#onOwner(counter, 'Stable', {});
    const stream = this.#clientOf(address, 'SeqService').Watch();
    const silence = setTimeout(() => stream.cancel(), SILENCE_MAX_MS);
    // The loop below gets every error but the one that follows our own final cancel().
    stream.on('error', () => clearTimeout(silence));
    stream.write({ add: [{ ...fieldOf(counter), watchId: 1, after: `${after}` }] });
    try {
      for await (const { events } of stream) {
        silence.refresh();
        for (const { stable, error } of events) {
          if (error) throw new SeqsvrError(error, true);
          if (stable !== undefined) yield BigInt(stable);
        }
      }
    } catch (error) {
      throw error instanceof SeqsvrError ? error : this.#errorOf(error, address);
    } finally {
      clearTimeout(silence);
      stream.cancel();
    }
  }

  async #nextGroup(address, { uids, group, answers, deadline }) {
    for (let from = 0; from < group.length; from += UIDS_PER_REQUEST_MAX) {
      const part = group.slice(from, from + UIDS_PER_REQUEST_MAX);
      try {
        const { items } = await this.#call(address, 'SeqService', 'NextMany', { uids: part.map((place) => `${uids[place]}`) }, deadline);
        for (const [at, place] of part.entries()) answers[place] = items[at].error ? new SeqsvrError(items[at].error, true) : BigInt(items[at].seq);
      } catch (error) {
        for (const place of part) answers[place] = moreTelling(answers[place], error);
      }
    }
  }

  async #byOwner(uids, places, deadline) {
    const table = this.#table ?? (await this.#learn(deadline));
    const groups = new Map();
    for (const place of places) {
      const address = ownerOf(table, uids[place]) ?? anyAlloc(table);
      if (!groups.has(address)) groups.set(address, []);
      groups.get(address).push(place);
    }
    return groups;
  }

  /** One call to the counter's owner: follows redirects at once, waits before it asks again, learns the table anew. */
  async #onOwner(counter, method, fields) {
    const request = { ...fieldOf(counter), ...fields };
    const deadline = Date.now() + this.#timeoutMs;
    let redirect;
    let last;
    for (let tries = 0, hops = 0; ; ) {
      try {
        const table = this.#table ?? (await this.#learn(deadline));
        // The server hashes a key, so any AllocSvr can say who owns it.
        const address = redirect ?? (isKey(counter) ? undefined : ownerOf(table, counter)) ?? anyAlloc(table);
        return { ...(await this.#call(address, 'SeqService', method, request, deadline)), address };
      } catch (error) {
        if (!RETRYABLE.has(error.code)) throw error;
        last = moreTelling(last, error);
        if (Date.now() >= deadline) throw last;
        redirect = error.redirectAddress || undefined;
        if (redirect !== undefined && hops++ < HOPS_MAX) {
          this.counts.redirectsFollowed++;
          continue;
        }
        redirect = undefined;
        hops = 0;
        await this.#pause(++tries, error.retryAfterMs, deadline);
        // The owner may be gone: whoever is left knows the newest table.
        if (error.code !== 'RESOURCE_EXHAUSTED') this.#table = undefined;
      }
    }
  }

  async #pause(tries, adviceMs, deadline) {
    this.counts.retries++;
    const [least, most] = BACKOFF_MS;
    const backoffMs = Math.random() * Math.min(most, least * 2 ** tries);
    await sleep(Math.max(0, Math.min(Math.max(backoffMs, adviceMs), deadline - Date.now())));
  }

  /** Asks seeds, then everybody whom tables named, for the newest table, and returns it. Throws the last error when nobody has one. */
  async #learn(deadline) {
    let last;
    for (const address of this.#seeds) {
      try {
        const { routing } = await this.#call(address, 'RouteService', 'GetRoute', {}, deadline);
        if (routing) return this.#table ?? routing;
      } catch (error) {
        last = moreTelling(last, error);
      }
    }
    throw last ?? new SeqsvrError({ code: 'UNAVAILABLE', definite: true, message: 'no seed has a routing table' });
  }

  /** A table that is not newer than ours is dropped: it never goes back. */
  #absorb(table) {
    if (this.#table !== undefined && !isNewer(table.version, this.#table.version)) return;
    this.#table = table;
    this.counts.tablesLearned++;
    const learned = [...table.allocs, ...table.stores].map(({ address }) => address);
    this.#seeds = [...new Set([...this.#seeds, ...learned])];
  }

  #call(address, service, method, request, deadline) {
    const client = this.#clientOf(address, service);
    const options = { deadline: Math.min(deadline, Date.now() + TRY_TIMEOUT_MS) };
    const routingVersion = this.#table?.version;
    return new Promise((resolve, reject) => {
      client[method]({ ...request, routingVersion }, new Metadata(), options, (error, response) => {
        if (error) return reject(this.#errorOf(error, address));
        if (response.routing) this.#absorb(response.routing);
        // What changed since our table. A client that is in no hurry forgets its own and asks for a whole one.
        else if (response.routingDelta) this.#table = undefined;
        return resolve(response);
      });
    });
  }

  #errorOf({ code, details, metadata }, address) {
    const [packed] = metadata?.get('seqsvr-error-bin') ?? [];
    if (packed) return new SeqsvrError(this.#protos['seqsvr.v1.ErrorDetail'].deserialize(packed), true);
    // From gRPC itself, or from something in between: nobody knows what was done.
    const name =
      { [status.DEADLINE_EXCEEDED]: 'TIMEOUT', [status.INVALID_ARGUMENT]: 'INVALID_ARGUMENT', [status.UNIMPLEMENTED]: 'PROTOCOL' }[code] ??
      'UNAVAILABLE';
    return new SeqsvrError({ code: name, definite: false, message: `${address}: ${details}` });
  }

  #clientOf(address, service) {
    const key = `${service} ${address}`;
    const known = this.#clients.get(key);
    if (known !== undefined) return known;
    const Client = loadPackageDefinition(this.#protos).seqsvr.v1[service];
    const made = new Client(address, credentials.createInsecure());
    this.#clients.set(key, made);
    return made;
  }
}

function isKey(counter) {
  return typeof counter === 'object';
}

/** The request field that names a counter. An encoder would silently change ill-formed text, so it is refused here. */
function fieldOf(counter) {
  if (!isKey(counter)) return { uid: `${counter}` };
  if (counter.key.isWellFormed()) return { key: counter.key };
  throw new SeqsvrError({ code: 'INVALID_ARGUMENT', definite: true, message: 'a key must be well-formed Unicode' });
}

/** Measures ms by the clock that shows more, because the monotonic one stops while a machine is suspended. */
function stopwatch() {
  const [monotonicMs, wallMs] = [performance.now(), Date.now()];
  return () => Math.max(performance.now() - monotonicMs, Date.now() - wallMs);
}

/** Section = (uid - first uid) / uids per section; the runs say whose it is, side by side from section 0 on. Undefined: nobody has it now. */
function ownerOf({ geometry, runs, allocs }, uid) {
  const section = (BigInt(uid) - BigInt(geometry.firstUid)) / BigInt(geometry.uidsPerSection);
  let end = 0n;
  for (const { sectionCount, alloc } of runs) {
    end += BigInt(sectionCount);
    // `alloc` is 1 + its place in the list; 0: nobody.
    if (section < end) return allocs[alloc - 1]?.address;
  }
  return undefined;
}

function anyAlloc({ allocs }) {
  if (allocs.length === 0) throw new SeqsvrError({ code: 'UNAVAILABLE', definite: true, message: 'the table has no AllocSvr' });
  return allocs[Math.floor(Math.random() * allocs.length)].address;
}

/** By generation, then by value: a restored cluster is newer than the old one. */
function isNewer(one, other) {
  const [a, b] = [one, other].map(({ generation, value }) => [BigInt(generation), BigInt(value)]);
  return a[0] === b[0] ? a[1] > b[1] : a[0] > b[0];
}
