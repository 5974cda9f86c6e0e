import { Device, parsePage, toJson } from '../device.js';

const RETRY_AFTER_MS = 1_000;
/** The server pings every 15 s. */
const SILENCE_MAX_MS = 40_000;

/** Returns this tab's copy of an inbox, and keeps it up to date. Calls `onChange()` and `onStatus(text)`. */
export function follow(inboxUrl, { onChange, onStatus }) {
  const device = new Device('tab');
  let databaseId = restore(inboxUrl, device);
  let source;
  let timer;

  function reconnectIn(delayMs) {
    clearTimeout(timer);
    timer = setTimeout(connect, delayMs);
  }

  function changed() {
    reconnectIn(SILENCE_MAX_MS);
    save(inboxUrl, { ...device.state, databaseId });
    onChange();
  }

  /** A stream begins with the id of its database. A new database has no tombstones for the messages of the old one. */
  function checkDatabase({ data }) {
    const named = JSON.parse(data).databaseId;
    if (named === databaseId) return;
    const isStale = device.resume !== '0';
    databaseId = named;
    device.reset();
    changed();
    if (isStale) connect();
  }

  function connect() {
    source?.close();
    source = new EventSource(`${inboxUrl}/events?after=${device.resume}`);
    reconnectIn(SILENCE_MAX_MS);
    source.addEventListener('open', () => onStatus('Connected'));
    source.addEventListener('database', checkDatabase);
    source.addEventListener('ping', () => reconnectIn(SILENCE_MAX_MS));
    source.addEventListener('message', ({ data }) => {
      device.receive(parsePage(data));
      changed();
    });
    source.addEventListener('reset', () => {
      device.reset();
      changed();
    });
    source.addEventListener('failure', ({ data }) => {
      onStatus(`Reconnecting after ${JSON.parse(data).error}`);
      source.close();
      reconnectIn(RETRY_AFTER_MS);
    });
    source.addEventListener('error', () => {
      onStatus('Reconnecting');
      // EventSource resumes a broken connection, but gives up after a status such as a load balancer's 502.
      if (source.readyState === EventSource.CLOSED) reconnectIn(RETRY_AFTER_MS);
    });
  }

  connect();
  return device;
}

/**
 * Returns the id of the database that the saved copy is from. Each tab has its own sessionStorage, because a cursor
 * shared in localStorage would skip what only another tab received.
 */
function restore(key, device) {
  try {
    const json = sessionStorage.getItem(key);
    if (json === null) return undefined;
    const saved = parsePage(json);
    device.receive(saved);
    return saved.databaseId;
  } catch (error) {
    console.warn('cannot restore the inbox, so it is synced from the start', error);
    device.reset();
    return undefined;
  }
}

function save(key, state) {
  try {
    sessionStorage.setItem(key, toJson(state));
  } catch (error) {
    console.warn('cannot save the inbox, so a reload resumes from an older cursor', error);
  }
}
