// A seqsvr client built from the .proto files alone, as a model for any language with gRPC. It does not use the seqsvr
// library.
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { credentials, loadPackageDefinition, Metadata, status } from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';

/** The maximum number of consecutive redirects, because two nodes may briefly point at each other. */
const REDIRECTS_MAX = 3;
/** The timeout of one attempt. The whole call has `timeoutMs`. */
const ATTEMPT_TIMEOUT_MS = 2_000;
/** The delay between attempts doubles from the base to the maximum, with jitter. */
const BACKOFF_BASE_MS = 20;
const BACKOFF_MAX_MS = 1_000;
/** The server's limit for one NextManyRequest. */
const UIDS_PER_REQUEST_MAX = 10_000;
/** How often write() stores a record that keeps being late. */
const WRITES_MAX = 3;
/** A Watch stream without a heartbeat for this long is closed and opened again. */
const HEARTBEAT_TIMEOUT_MS = 3_000;

/**
 * A failed call. `definite` means that the call certainly had no effect, which a plain gRPC status never guarantees.
 */
export class SeqsvrError extends Error {
  /** `isFromServer` is true for an ErrorDetail that a server sent. */
  constructor({ code, definite, message, redirectAddress = '', retryAfterMs = 0 }, isFromServer = false) {
    super(`${code}: ${message}`);
    Object.assign(this, { code, definite, redirectAddress, retryAfterMs, isFromServer });
  }
}

/** Every call of this client is safe to retry: a lost reply causes a gap, never a repeat. */
const RETRYABLE = new Set(['NOT_OWNER', 'UNAVAILABLE', 'TIMEOUT', 'RESOURCE_EXHAUSTED', 'CLOSED']);

/**
 * Chooses which of two failures to report. A server's error is more useful than a gRPC status, and a timeout is the
 * least useful.
 */
function moreUsefulError(previous, error) {
  const rank = ({ isFromServer, code }) => (isFromServer || !RETRYABLE.has(code) ? 2 : code === 'TIMEOUT' ? 0 : 1);
  if (previous === undefined || rank(previous) <= rank(error)) return error;
  // The later attempt may have taken effect even if the earlier one did not.
  return Object.assign(previous, { definite: previous.definite && error.definite });
}

/** A `counter` is a uid, such as 42n, or a key, such as { key: 'inbox/ada' }. */
export class RawSeqClient {
  /** Statistics about routing and retries. */
  counts = { tablesReceived: 0, redirectsFollowed: 0, retries: 0 };
  #protos;
  #seeds;
  #timeoutMs;
  #clusterId;
  #table;
  #clients = new Map();

  /**
   * `protoDir` contains the directory seqsvr/v1 with the .proto files. `seeds` are the addresses of any nodes.
   * `cluster` is the expected cluster id, and defaults to the first cluster that replies.
   */
  constructor({ protoDir, seeds, cluster, timeoutMs = 10_000 }) {
    // Decode 64-bit fields as strings, because a JavaScript number loses digits above 2^53.
    this.#protos = loadSync('seqsvr/v1/seq.proto', {
      includeDirs: [protoDir],
      longs: String,
      enums: String,
      defaults: true,
    });
    this.#seeds = seeds;
    this.#clusterId = cluster;
    this.#timeoutMs = timeoutMs;
  }

  /**
   * Takes `count` consecutive numbers and returns { first, last }. All are above `floor`, the highest number that the
   * caller has seen.
   */
  async next(counter, { count = 1, floor = 0n } = {}) {
    const { first, last } = await this.#callOwner(counter, isKey(counter) ? 'NextKey' : 'Next', {
      count,
      floor: `${floor}`,
    });
    return { first: BigInt(first), last: BigInt(last) };
  }

  /** Returns { seq, exact }: the last number handed out, or an upper bound if `exact` is false. */
  async current(counter) {
    const { seq, exact } = await this.#callOwner(counter, isKey(counter) ? 'CurrentKey' : 'Current', {});
    return { seq: BigInt(seq), exact };
  }

  /** Returns a bigint or a SeqsvrError for each uid, in the same order. Sends one request to each owner. */
  async nextMany(uids) {
    const deadline = Date.now() + this.#timeoutMs;
    const results = Array.from({ length: uids.length });
    let indexes = uids.map((_, index) => index);
    for (let attempt = 0; indexes.length > 0; attempt++) {
      if (attempt > 0) await this.#backOff(attempt, 0, deadline);
      const groups = await this.#groupByOwner(uids, indexes, deadline);
      await Promise.all(
        [...groups].map(([address, group]) => this.#nextGroup(address, { uids, group, results, deadline })),
      );
      const isExpired = Date.now() >= deadline;
      indexes = isExpired ? [] : indexes.filter((index) => RETRYABLE.has(results[index].code));
    }
    return results;
  }

  /** Reserves a number, runs `store(seq)` and settles it. `store` must be an upsert: a late record is stored again. */
  async write(counter, store) {
    for (let attempt = 0; attempt < WRITES_MAX; attempt++) {
      const id = randomUUID();
      const elapsedMs = stopwatch();
      const { seq, lastsMs } = await this.#callOwner(counter, 'Reserve', { id });
      if (elapsedMs() >= lastsMs) continue;
      // If this throws, the record may still be committed. The reservation is NOT settled, and expires.
      await store(BigInt(seq));
      const isInTimeLocally = elapsedMs() < lastsMs;
      // The owner decides. Our own clock counts only if the owner is unreachable or does not know this number.
      const isInTime = await this.#callOwner(counter, 'Settle', { id }).then(
        (settled) => (settled.seq === seq ? settled.outcome === 'SETTLE_OUTCOME_IN_TIME' : isInTimeLocally),
        () => isInTimeLocally,
      );
      if (isInTime) return BigInt(seq);
    }
    throw new SeqsvrError({ code: 'TIMEOUT', definite: false, message: `the record was late ${WRITES_MAX} times` });
  }

  /** Returns the number up to which a reader may read, at least `after`. Call it BEFORE reading. */
  async stable(counter, after = 0n) {
    const { stable, latest, latestStableInMs } = await this.#callOwner(counter, 'Stable', { after: `${after}` });
    // A new owner does not know the stable number yet, but `latest` is stable after this delay.
    if (stable === undefined) await sleep(latestStableInMs);
    const upTo = BigInt(stable ?? latest);
    return upTo > after ? upTo : after;
  }

  /** Yields the stable number whenever it rises above `after`. One stream could watch many counters of an owner. */
  async *watch(counter, after = 0n) {
    let cursor = after;
    for (let attempt = 1; ; attempt++) {
      try {
        for await (const stable of this.#watchOwner(counter, cursor)) {
          if (stable <= cursor) continue;
          [cursor, attempt] = [stable, 1];
          yield cursor;
        }
      } catch (error) {
        if (!RETRYABLE.has(error.code)) throw error;
      }
      await this.#backOff(attempt, 0, Infinity);
    }
  }

  close() {
    for (const client of this.#clients.values()) client.close();
  }

  /** Yields stable numbers until the counter moves or its owner fails. */
  async *#watchOwner(counter, after) {
    // This makes progress even if owners change too often for any of them to know the stable number.
    yield await this.stable(counter, after);
    const { address } = await this.#callOwner(counter, 'Stable', {});
    const stream = this.#clientOf(address, 'SeqService').Watch(this.#headers());
    const heartbeatTimer = setTimeout(() => stream.cancel(), HEARTBEAT_TIMEOUT_MS);
    // The loop below receives all errors except the one caused by the final cancel().
    stream.on('error', () => clearTimeout(heartbeatTimer));
    stream.write({ add: [{ ...fieldOf(counter), watchId: 1, after: `${after}` }] });
    try {
      for await (const { events } of stream) {
        heartbeatTimer.refresh();
        for (const { stable, error } of events) {
          if (error) throw new SeqsvrError(error, true);
          if (stable !== undefined) yield BigInt(stable);
        }
      }
    } catch (error) {
      throw error instanceof SeqsvrError ? error : this.#errorOf(error, address);
    } finally {
      clearTimeout(heartbeatTimer);
      stream.cancel();
    }
  }

  async #nextGroup(address, { uids, group, results, deadline }) {
    for (let from = 0; from < group.length; from += UIDS_PER_REQUEST_MAX) {
      const batch = group.slice(from, from + UIDS_PER_REQUEST_MAX);
      try {
        const { items } = await this.#call(
          address,
          'SeqService',
          'NextMany',
          { uids: batch.map((index) => `${uids[index]}`) },
          deadline,
        );
        for (const [offset, index] of batch.entries())
          results[index] = items[offset].error ? new SeqsvrError(items[offset].error, true) : BigInt(items[offset].seq);
      } catch (error) {
        for (const index of batch) results[index] = moreUsefulError(results[index], error);
      }
    }
  }

  async #groupByOwner(uids, indexes, deadline) {
    const table = this.#table ?? (await this.#fetchTable(deadline));
    const groups = new Map();
    for (const index of indexes) {
      const address = ownerOf(table, uids[index]) ?? anyAlloc(table);
      if (!groups.has(address)) groups.set(address, []);
      groups.get(address).push(index);
    }
    return groups;
  }

  /**
   * Calls the counter's owner. Follows redirects at once. After other retryable errors it backs off and fetches the
   * table again.
   */
  async #callOwner(counter, method, fields) {
    const request = { ...fieldOf(counter), ...fields };
    const deadline = Date.now() + this.#timeoutMs;
    let redirect;
    let lastError;
    for (let attempt = 0, redirectCount = 0; ;) {
      try {
        const table = this.#table ?? (await this.#fetchTable(deadline));
        // The server hashes a key, so any AllocSvr can say who owns it.
        const address = redirect ?? (isKey(counter) ? undefined : ownerOf(table, counter)) ?? anyAlloc(table);
        return { ...(await this.#call(address, 'SeqService', method, request, deadline)), address };
      } catch (error) {
        if (!RETRYABLE.has(error.code)) throw error;
        lastError = moreUsefulError(lastError, error);
        if (Date.now() >= deadline) throw lastError;
        redirect = error.redirectAddress || undefined;
        if (redirect !== undefined && redirectCount++ < REDIRECTS_MAX) {
          this.counts.redirectsFollowed++;
          continue;
        }
        redirect = undefined;
        redirectCount = 0;
        await this.#backOff(++attempt, error.retryAfterMs, deadline);
        // The owner may be down, so fetch the newest table from another node.
        if (error.code !== 'RESOURCE_EXHAUSTED') this.#table = undefined;
      }
    }
  }

  async #backOff(attempt, retryAfterMs, deadline) {
    this.counts.retries++;
    const backoffMs = Math.random() * Math.min(BACKOFF_MAX_MS, BACKOFF_BASE_MS * 2 ** attempt);
    await sleep(Math.max(0, Math.min(Math.max(backoffMs, retryAfterMs), deadline - Date.now())));
  }

  /** Fetches the routing table from the seeds, then from the nodes of earlier tables. Throws if no node has one. */
  async #fetchTable(deadline) {
    let lastError;
    for (const address of this.#seeds) {
      try {
        const { routing } = await this.#call(address, 'RouteService', 'GetRoute', {}, deadline);
        if (routing) return this.#table ?? routing;
      } catch (error) {
        lastError = moreUsefulError(lastError, error);
      }
    }
    throw lastError ?? new SeqsvrError({ code: 'UNAVAILABLE', definite: true, message: 'no seed has a routing table' });
  }

  /** Caches a table unless the cached one is at least as new. */
  #updateTable(table) {
    if (this.#table !== undefined && !isNewer(table.version, this.#table.version)) return;
    this.#table = table;
    // A restore gives the cluster a new id.
    this.#clusterId = table.clusterId;
    this.counts.tablesReceived++;
    const addresses = [...table.allocs, ...table.stores].map(({ address }) => address);
    this.#seeds = [...new Set([...this.#seeds, ...addresses])];
  }

  #call(address, service, method, request, deadline) {
    const client = this.#clientOf(address, service);
    const options = { deadline: Math.min(deadline, Date.now() + ATTEMPT_TIMEOUT_MS) };
    const routingVersion = this.#table?.version;
    return new Promise((resolve, reject) => {
      client[method]({ ...request, routingVersion }, this.#headers(), options, (error, response) => {
        if (error) return reject(this.#errorOf(error, address));
        if (response.routing) this.#updateTable(response.routing);
        // This client does not apply deltas. It drops its table, and the next call fetches a whole one.
        else if (response.routingDelta) this.#table = undefined;
        return resolve(response);
      });
    });
  }

  /** Names the cluster, so that a node of another cluster at a known address rejects the call. */
  #headers() {
    const headers = new Metadata();
    if (this.#clusterId !== undefined) headers.set('seqsvr-cluster', this.#clusterId);
    return headers;
  }

  #errorOf({ code, details, metadata }, address) {
    const [detail] = metadata?.get('seqsvr-error-bin') ?? [];
    if (detail) return new SeqsvrError(this.#protos['seqsvr.v1.ErrorDetail'].deserialize(detail), true);
    // The error comes from gRPC or a proxy, so the call may have taken effect.
    const name =
      {
        [status.DEADLINE_EXCEEDED]: 'TIMEOUT',
        [status.INVALID_ARGUMENT]: 'INVALID_ARGUMENT',
        [status.UNIMPLEMENTED]: 'PROTOCOL',
      }[code] ?? 'UNAVAILABLE';
    return new SeqsvrError({ code: name, definite: false, message: `${address}: ${details}` });
  }

  #clientOf(address, service) {
    const key = `${service} ${address}`;
    const known = this.#clients.get(key);
    if (known !== undefined) return known;
    const Client = loadPackageDefinition(this.#protos).seqsvr.v1[service];
    const client = new Client(address, credentials.createInsecure());
    this.#clients.set(key, client);
    return client;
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

/** Returns the larger elapsed time of two clocks, because the monotonic clock stops while a machine is suspended. */
function stopwatch() {
  const [monotonicMs, wallMs] = [performance.now(), Date.now()];
  return () => Math.max(performance.now() - monotonicMs, Date.now() - wallMs);
}

/**
 * Returns the address of the uid's owner, or undefined if it has none. `runs` are consecutive ranges of sections,
 * starting at section 0.
 */
function ownerOf({ geometry, runs, allocs }, uid) {
  const section = (BigInt(uid) - BigInt(geometry.firstUid)) / BigInt(geometry.uidsPerSection);
  let end = 0n;
  for (const { sectionCount, alloc } of runs) {
    end += BigInt(sectionCount);
    // `alloc` is a 1-based index into `allocs`, and 0 means no owner.
    if (section < end) return allocs[alloc - 1]?.address;
  }
  return undefined;
}

function anyAlloc({ allocs }) {
  if (allocs.length === 0)
    throw new SeqsvrError({ code: 'UNAVAILABLE', definite: true, message: 'the table has no AllocSvr' });
  return allocs[Math.floor(Math.random() * allocs.length)].address;
}

/** Compares the generation first, so that a restored cluster is newer than the old one. */
function isNewer(one, other) {
  const [a, b] = [one, other].map(({ generation, value }) => [BigInt(generation), BigInt(value)]);
  return a[0] === b[0] ? a[1] > b[1] : a[0] > b[0];
}
