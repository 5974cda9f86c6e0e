import { Device, parsePage, toJson } from '../device.js';

const RETRY_AFTER_MS = 1_000;
/** The server pings every 15 s. */
const SILENCE_MAX_MS = 40_000;
const ATTEMPTS_MAX = 30;
const ATTEMPT_LIMIT_MS = 15_000;

/** Keeps this tab's copy of an inbox up to date. Calls `onChange(device)` and `onStatus(text)`. */
export function follow(inboxUrl, { onChange, onStatus }) {
  const device = restore(inboxUrl);
  let source;
  let timer;

  function reconnectIn(delayMs) {
    clearTimeout(timer);
    timer = setTimeout(connect, delayMs);
  }

  function changed() {
    reconnectIn(SILENCE_MAX_MS);
    save(inboxUrl, device);
    onChange(device);
  }

  function connect() {
    source?.close();
    source = new EventSource(`${inboxUrl}/events?after=${device.resume}`);
    reconnectIn(SILENCE_MAX_MS);
    source.addEventListener('open', () => onStatus('Connected'));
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

  onChange(device);
  connect();
}

/** Repeats a request until a server answers it. The URL has the message's id, so a repeat adds no second message. */
export async function write(url, request) {
  for (let attempt = 1; ; attempt++) {
    const signal = AbortSignal.timeout(ATTEMPT_LIMIT_MS);
    const response = await fetch(url, { ...request, signal }).catch(() => undefined);
    if (response?.ok) return;
    if (response !== undefined && response.status < 500) throw new Error((await response.json()).error);
    if (attempt === ATTEMPTS_MAX) throw new Error('no server confirmed the change, so it may not have been saved');
    await new Promise((resolve) => setTimeout(resolve, RETRY_AFTER_MS));
  }
}

/** Each tab has its own sessionStorage. A cursor shared in localStorage would skip what only another tab received. */
function restore(key) {
  const device = new Device('tab');
  try {
    const saved = sessionStorage.getItem(key);
    if (saved !== null) device.receive(parsePage(saved));
  } catch (error) {
    console.warn('cannot restore the inbox, so it is synced from the start', error);
    device.reset();
  }
  return device;
}

function save(key, device) {
  try {
    sessionStorage.setItem(key, toJson(device.state));
  } catch (error) {
    console.warn('cannot save the inbox, so a reload resumes from an older cursor', error);
  }
}
