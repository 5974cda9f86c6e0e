// The module `seqsvr/device`, for browsers, React Native and Node. It imports nothing, so it can be served as it is.

/** How long the endpoint may hold a request while there is no news. */
const WAIT_S = 20;
/** A connection counts as dead if its answer takes this much longer. Each such failure in a row adds as much again. */
const GRACE_S = 15;
const GRACES_MAX = 8;
const BACKOFF_BASE_MS = 500;
const BACKOFF_MAX_MS = 10_000;
const START = '&start=present';
/** Proxies answer with these although the request is valid. */
const PASSING_STATUSES = [408, 429];

/** What the endpoint has sent. Save it in one step, and only if your copy holds `after` or it says `reset`. */
export interface SyncPage<Row> {
  /** Replace your rows by id, in this order. A row can come again. */
  readonly rows: Row[];
  /** Pass it to the next follow(). It is opaque. */
  readonly resume: string;
  /** Whether further rows follow at once. */
  readonly more: boolean;
  /** Whether to discard all rows first. */
  readonly reset: boolean;
  /** The `resume` that this page continues. */
  readonly after: string | undefined;
}

/** The options of follow(). */
export interface DeviceOptions<Row> {
  /** That of the last page that the device has saved. Default: none, as for a new device. */
  readonly resume?: string | null | undefined;
  /** Gets each page before the loop does, and replaces `resume`. */
  readonly copy?: Copy<Row> | undefined;
  /**
   * Starts the device at the present. This is called at each reset, and its result becomes the rows of that page, in
   * place of all old rows. If it fails, it is retried like a request.
   */
  readonly history?: (() => Promise<Row[]>) | undefined;
  /** Is called before each request, so that it can return a fresh token. */
  readonly headers?: (() => Record<string, string> | Promise<Record<string, string>>) | undefined;
  /** As for fetch(). Use 'include' to send cookies to another origin. */
  readonly credentials?: 'include' | 'omit' | 'same-origin' | undefined;
  /** Ends the loop without an error. */
  readonly signal?: AbortSignal | undefined;
  /** Is called after each failure that is retried. The next page shows that the device is online again. */
  readonly onRetry?: ((error: unknown) => void) | undefined;
}

/** The endpoint's final refusal, such as 401, 403 or 404. */
export class SyncRefused extends Error {
  override readonly name = 'SyncRefused';
  readonly status: number;

  constructor(status: number) {
    super(`the sync endpoint refused with the status ${status}`);
    this.status = status;
  }
}

/**
 * Yields the pages of an endpoint by long polling, the first one at once and then at least one every 20 s. It retries
 * outages forever, at most 10 s apart. Throws SyncRefused for a status from 400 to 499 except 408 and 429, and a
 * TypeError for an invalid URL or option.
 */
export async function* follow<Row = Record<string, unknown>>(
  url: string | URL,
  options: DeviceOptions<Row> = {},
): AsyncGenerator<SyncPage<Row>, void> {
  const { copy, headers, history, signal, onRetry } = options;
  for (const given of [headers, history, onRetry])
    if (given && typeof given !== 'function') throw new TypeError('headers, history and onRetry must be functions');
  const base = new Request(url).url.replace(/#.*/, '');
  let resume = options.resume ?? undefined;
  for (let failures = 0, silences = 0, wait = 0; ;) {
    if (signal?.aborted) return;
    const after = copy ? copy.resume : resume;
    const query = `wait=${wait}${after ? `&resume=${encodeURIComponent(after)}` : ''}${history ? START : ''}`;
    const attempt = timerOf(1_000 * (wait + GRACE_S * Math.min(silences + 1, GRACES_MAX)), signal);
    let page: SyncPage<Row>;
    try {
      const fetched = fetchPage(`${base}${base.includes('?') ? '&' : '?'}${query}`, options, attempt.signal);
      page = { ...(await Promise.race([fetched, attempt.ended.then(failSilent)])), after };
    } catch (error) {
      if (signal?.aborted) return;
      if (error instanceof SyncRefused) throw error;
      onRetry?.(error);
      silences = attempt.signal.aborted ? silences + 1 : 0;
      wait = 0;
      const ceilingMs = Math.min(BACKOFF_MAX_MS, BACKOFF_BASE_MS * 2 ** failures++);
      await timerOf((ceilingMs * (1 + Math.random())) / 2, signal).ended;
      continue;
    } finally {
      attempt.end();
    }
    [resume, failures, silences, wait] = [page.resume, 0, 0, WAIT_S];
    if (copy?.apply(page) ?? true) yield page;
  }
}

/** The options of a Copy. */
export interface CopyOptions<Row> {
  /** Returns what identifies a row. Default: its field `id`. */
  readonly idOf?: (row: Row) => string | number;
  /** Whether a row is a tombstone. Default: whether its field `deleted` is true. */
  readonly isDeleted?: (row: Row) => boolean;
  /** What toJSON() has returned. */
  readonly saved?: SavedCopy<Row> | null | undefined;
}

/** The rows of a Copy with its tombstones, and the `resume` that belongs to them. */
export interface SavedCopy<Row> {
  readonly resume?: string | undefined;
  readonly rows: Row[];
}

/** The rows of a device, in memory. Save them with JSON.stringify(copy). */
export class Copy<Row = Record<string, unknown>> {
  readonly #idOf: (row: Row) => unknown;
  readonly #isDeleted: (row: Row) => boolean;
  #rows: Map<unknown, Row>;
  #resume: string | undefined;

  /** Throws a TypeError for an unknown option, or if `saved` is not what toJSON() returns. */
  constructor({ idOf, isDeleted, saved, ...others }: CopyOptions<Row> = {}) {
    for (const name in others) throw new TypeError(`a Copy takes idOf, isDeleted and saved, got ${name}`);
    this.#idOf = idOf ?? ((row) => (row as { id?: unknown }).id);
    this.#isDeleted = isDeleted ?? ((row) => (row as { deleted?: unknown }).deleted === true);
    this.#rows = new Map(this.#entriesOf(saved ? listOf(saved.rows, 'saved, which is parsed JSON,') : []));
    this.#resume = saved?.resume;
  }

  /** That of the last page that was applied. It is opaque. */
  get resume(): string | undefined {
    return this.#resume;
  }

  /** The rows without the tombstones, in the order of their arrival, which differs between devices. */
  get rows(): Row[] {
    return [...this.#rows.values()].filter((row) => !this.#isDeleted(row));
  }

  /** Also finds a tombstone. */
  get(id: string | number): Row | undefined {
    return this.#rows.get(id);
  }

  /**
   * Returns false, and changes nothing, if the page continues another `resume`. Throws a TypeError for a row without
   * an id.
   */
  apply({ rows, resume, reset, after }: Omit<SyncPage<Row>, 'more'>): boolean {
    if (!reset && after !== this.#resume) return false;
    const entries = this.#entriesOf(rows);
    if (reset) this.#rows = new Map();
    for (const [id, row] of entries) this.#rows.set(id, row);
    this.#resume = resume;
    return true;
  }

  /**
   * Adds older rows that `load` fetches, unless the copy has them or their tombstones. Returns false, and adds none,
   * if a reset has come meanwhile.
   */
  async addHistory(load: () => Promise<Row[]>): Promise<boolean> {
    const rows = this.#rows;
    for (const [id, row] of this.#entriesOf(listOf(await load(), 'load'))) if (!rows.has(id)) rows.set(id, row);
    return rows === this.#rows;
  }

  /** Returns what to save, and later to pass to the constructor as `saved`. */
  toJSON(): SavedCopy<Row> {
    return { resume: this.#resume, rows: [...this.#rows.values()] };
  }

  #entriesOf(rows: Row[]): [unknown, Row][] {
    return rows.map((row) => {
      const id = this.#idOf(row);
      if (typeof id === 'string' || typeof id === 'number') return [id, row];
      throw new TypeError(`a row's id must be a string or a number, got ${String(id)}: give the copy an idOf`);
    });
  }
}

async function fetchPage<Row>(
  url: string,
  { headers, history, credentials = 'same-origin' }: DeviceOptions<Row>,
  signal: AbortSignal,
): Promise<SyncPage<Row>> {
  // With its cache, Chromium makes the same request of a second tab wait for that of the first.
  const init = { headers: (await headers?.()) ?? {}, credentials, signal, cache: 'no-store' } as const;
  const response = await fetch(url, init);
  const { ok, status } = response;
  if (!ok) throw isFinal(status) ? new SyncRefused(status) : new Error(`the sync failed with the status ${status}`);
  const page = (await response.json()) as SyncPage<Row>;
  if (!Array.isArray(page.rows) || typeof page.resume !== 'string')
    throw new TypeError('the sync endpoint answered with something other than a page');
  // The history is loaded AFTER the present was fixed, and reaches the device together with its `resume`.
  return page.reset && history ? { ...page, rows: listOf(await history(), 'history') } : page;
}

function listOf<Row>(rows: Row[], what: string): Row[] {
  if (Array.isArray(rows)) return rows;
  throw new TypeError(`${what} must give an array of rows, got ${typeof rows}`);
}

function isFinal(status: number): boolean {
  return status >= 400 && status < 500 && !PASSING_STATUSES.includes(status);
}

function failSilent(): never {
  throw new Error('the sync endpoint did not answer in time');
}

/** Ends after the delay, with `outer`, or when told to. React Native has no AbortSignal.any(). */
function timerOf(delayMs: number, outer?: AbortSignal): { signal: AbortSignal; ended: Promise<unknown>; end(): void } {
  const controller = new AbortController();
  const { signal } = controller;
  const end = (): void => {
    clearTimeout(timer);
    outer?.removeEventListener('abort', end);
    controller.abort();
  };
  const timer = setTimeout(end, outer?.aborted ? 0 : delayMs);
  outer?.addEventListener('abort', end);
  return { signal, ended: new Promise((resolve) => signal.addEventListener('abort', resolve)), end };
}
