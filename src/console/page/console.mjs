// Polls the overview, and handles signing in and the controls of a dev cluster.
import { OwnershipMap, Tile } from './charts.mjs';
import { element, find, numberText, render } from './dom.mjs';
import { linkTo, showAllocs, showHealth, showPanels, showRunbook } from './panels.mjs';

const RETRY_MS = 1_000;
const REQUEST_LIMIT_MS = 15_000;
/** The page is greyed out if a refresh takes this long, so that old data does not pass for current. */
const STALE_AFTER_MS = 4_000;

const tiles = [
  new Tile('numbersPerSecond'),
  new Tile('errorRate', { unit: '%', scale: 100, isTrouble: true }),
  new Tile('refusedPerSecond', { isTrouble: true, isCount: true }),
  new Tile('waitingCount', { isCount: true }),
  new Tile('latencyP99Ms', { unit: 'ms' }),
  new Tile('raisesPerSecond'),
  new Tile('stableLagMs', { unit: 'ms', isState: true }),
  new Tile('plainHeldCount', { unit: 'counters', singular: 'counter', isCount: true, isState: true }),
];
const map = new OwnershipMap();
const drawings = [...tiles, map];
let overview;
/** Counts the calls for a number, so that a slow answer cannot replace that of a later call. */
let takeCount = 0;
/** Counts the lookups for the same reason. */
let lookUpCount = 0;

onSubmit('#sign-in', ({ token }) => {
  // A cookie would also be sent to every other port of this host.
  sessionStorage.setItem('token', token.trim());
  find('#sign-in').reset();
  find('#sign-in').hidden = true;
  void poll();
});
onSubmit('#take', (fields) => void takeNumber(fields));
onSubmit('#look-up', (fields) => void lookUp(fields));
find('#filter').addEventListener('input', () => showAllocs(overview));
find('main').addEventListener('click', ({ target }) => {
  if (target.dataset.act !== undefined && target.ariaDisabled !== 'true')
    call('POST', target.dataset.act).catch(showRefusal);
});
find('#runbook').addEventListener('close', () => history.replaceState(null, '', location.pathname));
addEventListener('hashchange', openRunbook);
openRunbook();
void poll();

/** Refreshes the page until the node asks for credentials. A hidden tab causes no load. */
async function poll() {
  for (;;) {
    try {
      if (document.hidden) showStale('unknown', 'A hidden tab is not refreshed.');
      else await refresh();
    } catch (error) {
      if (error.status === 401 || error.status === 403) {
        askForToken(error);
        return;
      }
      showOutage(error);
    }
    await new Promise((resolve) => setTimeout(resolve, overview?.refreshMs ?? RETRY_MS));
  }
}

async function refresh() {
  const main = find('main');
  const timer = setTimeout(() => showStale('unknown', `${location.host} does not answer. Waiting.`), STALE_AFTER_MS);
  overview = await call('GET', 'overview').finally(() => clearTimeout(timer));
  main.hidden = false;
  main.classList.remove('stale');
  showNotice('');
  showPanels(overview);
  for (const drawing of drawings) drawing.show(overview);
}

/** Rejects with the node's message and the HTTP `status`, which is absent if the node did not respond. */
async function call(method, path) {
  const token = sessionStorage.getItem('token');
  const headers = token === null ? {} : { authorization: `Bearer ${token}` };
  const response = await fetch(`api/${path}`, { method, headers, signal: AbortSignal.timeout(REQUEST_LIMIT_MS) });
  const isJson = response.headers.get('content-type') === 'application/json';
  const body = isJson ? await response.json() : { message: await response.text() };
  if (!response.ok) throw Object.assign(new Error(body.message), { status: response.status });
  return body;
}

function askForToken({ status, message }) {
  if (status === 403) showNotice(message);
  else showNotice(sessionStorage.getItem('token') === null ? '' : 'This node does not know that token.');
  sessionStorage.removeItem('token');
  showHealth('signed out');
  find('main').hidden = true;
  // Tokens exist only with TLS, and must never be sent without it.
  find('#sign-in').hidden = location.protocol !== 'https:';
  find('#sign-in input').focus();
}

function showOutage({ status, message }) {
  const answer = message.startsWith('there is no cluster') ? 'no cluster' : 'unknown';
  showStale(status === undefined ? 'disconnected' : answer, `No data from ${location.host}: ${message}. Retrying.`);
}

/** Losing this node says nothing about the cluster, so the notice links to the other stores. */
function showStale(word, why) {
  showHealth(word);
  render('#summary');
  find('main').classList.add('stale');
  for (const tile of tiles) tile.showUnknown();
  const age =
    overview !== undefined &&
    ` The page shows the state at ${new Date(overview.atUnixMs).toLocaleTimeString('en-GB')}.`;
  const others = (overview?.stores ?? []).filter(({ adminAddress = location.host }) => adminAddress !== location.host);
  const links = others.flatMap((store) => [' ', linkTo(store)]);
  showNotice(why, age, others.length > 0 && ' The cluster may still be serving. Other consoles:', links);
}

function showNotice(text, ...more) {
  render('#notice', text, ...more);
  find('#notice').hidden = text === '';
}

async function takeNumber({ kind, name }) {
  const count = ++takeCount;
  showResult(element('span', { class: 'soft small' }, 'Waiting for a number…'));
  try {
    const { counter, seq, tookMs } = await call('POST', `next?${kind}=${encodeURIComponent(name)}`);
    const facts = element('span', { class: 'soft small' }, `${counter} · ${numberText(tookMs)} ms`);
    if (count === takeCount) showResult(element('b', {}, numberText(seq)), facts);
  } catch (error) {
    if (count === takeCount) showRefusal(error);
  }
}

async function lookUp({ kind, name }) {
  const count = ++lookUpCount;
  const query = new URLSearchParams({ [kind]: kind === 'uid' ? name.trim() : name });
  const found = await call('GET', `section?${query}`).catch(({ message }) => ({ message }));
  if (count === lookUpCount) map.showFound(found);
}

function showRefusal({ message }) {
  showResult(element('span', { class: 'bad small' }, message));
}

function showResult(...parts) {
  render('#taken', element('li', { class: 'spread' }, parts));
}

function openRunbook() {
  if (location.hash === '') {
    find('#runbook').close();
    return;
  }
  fetch('runbooks.txt')
    .then(async (response) => showRunbook(await response.text(), location.hash))
    .catch(showOutage);
}

function onSubmit(form, handle) {
  find(form).addEventListener('submit', (event) => {
    event.preventDefault();
    handle(Object.fromEntries(new FormData(event.target)));
  });
}
