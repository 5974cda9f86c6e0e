// The parts of the page that consist of text: header, nodes, decisions, checks and the checker of the load.
import { swatchOf } from './charts.mjs';
import { element, find, numberText, percentText, render } from './dom.mjs';

/** A longer table of AllocSvrs gets a filter. Rows are never sorted by state, or they would move under a click. */
const SHORT_TABLE_MAX = 16;
/** More details of a check are folded away. */
const OPEN_DETAILS_MAX = 2;
const MARKS = { ok: '✓', warn: '!', bad: '✕', none: '–' };
/** The colour of a health word or node state. All others are warnings. */
const TONES = {
  healthy: 'ok',
  leader: 'ok',
  serving: 'ok',
  active: 'ok',
  standby: 'none',
  follower: 'none',
  noLeader: 'none',
  learner: 'none',
  gone: 'none',
  removed: 'none',
  up: 'ok',
  failing: 'bad',
  noLease: 'bad',
  diskStalled: 'bad',
  unavailable: 'bad',
  unreachable: 'bad',
  quarantined: 'bad',
  empty: 'bad',
  stray: 'bad',
  down: 'bad',
  disconnected: 'bad',
};
const REDUNDANCY_WORDS = { reduced: 'reduced redundancy', none: 'no redundancy' };
const toneOf = (word) => TONES[word] ?? 'warn';
const REFUSED = {
  title: 'Refused/s',
  cell: ({ refusedPerSecond }) =>
    element('span', { class: refusedPerSecond > 0 ? 'bad' : undefined }, numberText(refusedPerSecond)),
};
const WAITING = { title: 'Waiting', cell: ({ waitingCount }) => numberText(waitingCount) };

export function showHealth(word) {
  render('#health', word);
  find('#health').className = toneOf(word);
  document.title = `${word} · seqsvr`;
}

export function showPanels(overview) {
  const { health, summary, clusterId, routingVersion, scope, decisions, checks, playground } = overview;
  showHealth((health === 'healthy' && REDUNDANCY_WORDS[overview.allocRedundancy]) || health);
  render('#summary', overview.unservedShare > 0 ? element('b', { class: 'bad' }, summary) : summary);
  render(
    '#identity',
    `${playground ? 'dev cluster' : 'cluster'} ${clusterId.slice(0, 8)} · routing version ${routingVersion}`,
  );
  showStores(overview);
  showAllocs(overview);
  showGateways(overview);
  find('#partial').classList.toggle('unseen', !overview.traffic.isPartial);
  find('#history').hidden = scope !== 'cluster';
  render('#decisions', decisions.map(decisionOf));
  showProblems(overview);
  render('#checks', checks.map(checkOf));
  find('#playground').hidden = playground === undefined;
  if (playground !== undefined) showLoad(playground.load);
}

function showStores({ scope, stores, playground }) {
  const name = { title: 'Name', cell: linkTo };
  if (scope !== 'cluster') {
    showTable('#stores', [name, { title: 'Address', cell: ({ address }) => address }], stores);
    return;
  }
  const figures = [
    { title: 'Term', class: 'minor', cell: ({ term }) => numberText(term) },
    { title: 'Applied', class: 'minor', cell: ({ appliedIndex }) => numberText(appliedIndex) },
    { title: 'Behind', cell: ({ lag }) => numberText(lag) },
  ];
  // Without a leader, a store that answers is not the one to repair.
  const isLeaderless = stores.every(({ state }) => state !== 'leader');
  const isWaiting = ({ fault }) => isLeaderless && fault?.kind === 'disconnected';
  const rows = stores.map((store) =>
    isWaiting(store) ? { ...store, fault: { ...store.fault, kind: 'noLeader' } } : store,
  );
  showTable('#stores', nodeColumns(name, figures, playground), rows);
}

export function showAllocs({ allocs: nodes, playground }) {
  const dutyOf = ({ state, isActive }) =>
    state === 'serving' && isActive !== undefined ? (isActive ? 'active' : 'standby') : undefined;
  const allocs = nodes.map((node) => ({ ...node, duty: dutyOf(node) }));
  const name = { title: 'Name', cell: (node) => [swatchOf(node.name), linkTo(node)] };
  const figures = [
    { title: 'Share', cell: ({ share }) => percentText(share) },
    { title: 'Sections', class: 'minor', cell: ({ sections }) => numberText(sections) },
    { title: 'Numbers/s', class: 'minor', cell: ({ numbersPerSecond }) => numberText(numbersPerSecond) },
    { ...REFUSED, class: 'minor' },
    { ...WAITING, class: 'minor' },
  ];
  const filter = find('#filter');
  filter.hidden = allocs.length <= SHORT_TABLE_MAX;
  const matches = (node) =>
    `${node.name} ${node.state} ${node.duty ?? ''}`.toLowerCase().includes(filter.value.toLowerCase());
  const rows = filter.hidden ? allocs : allocs.filter(matches);
  showTable('#allocs', nodeColumns(name, figures, playground), rows);
}

function showGateways({ gateways }) {
  const columns = [
    { title: 'Name', cell: ({ name, host }) => element('span', { title: `on ${host}` }, name) },
    { title: 'State', cell: (gateway) => stateOf(gateway) },
    { title: 'Runs on', class: 'minor', cell: ({ role, host }) => (role === 'alloc' ? 'the AllocSvr' : host) },
    { title: 'Protocols', class: 'minor', cell: ({ protocols }) => protocols.join(', ') },
    { title: 'Forwarded/s', class: 'minor', cell: ({ servedPerSecond }) => numberText(servedPerSecond) },
    REFUSED,
    WAITING,
  ];
  find('#gateway-card').hidden = gateways.length === 0;
  showTable('#gateways', columns, gateways);
}

function nodeColumns(name, figures, playground) {
  const last = playground
    ? { title: 'Process', cell: (node) => buttonsOf(node.name, playground.processes[node.name]) }
    : { title: 'Version', cell: ({ version }) => version ?? '–' };
  const state = { title: 'State', cell: (node) => stateOf(node, playground?.processes[node.name]) };
  return [name, state, ...figures, { title: 'Uptime', class: 'minor', cell: ({ uptime }) => uptime ?? '–' }, last];
}

function showTable(target, columns, rows) {
  const rowOf = (tag, contentOf) =>
    element(
      'tr',
      {},
      columns.map((column) => element(tag, { class: column.class }, contentOf(column))),
    );
  const head = rowOf('th', ({ title }) => title);
  const body = rows.map((row) => rowOf('td', ({ cell }) => cell(row)));
  render(target, element('thead', {}, head), element('tbody', {}, body));
}

export function linkTo({ name, address, adminAddress }) {
  return adminAddress === undefined ? name : element('a', { href: `//${adminAddress}/console/`, title: address }, name);
}

/** The supervisor of a dev cluster knows why a node does not respond. */
function stateOf({ state, duty, condition, isRenewing, error, fault }, processState = 'running') {
  // A condition says more than 'serving' or 'gone', but must not hide a fault.
  const reported = toneOf(state) === 'bad' ? state : (fault?.kind ?? condition ?? duty ?? state);
  const seen = isRenewing ? 'out of reach' : reported;
  const word = processState === 'running' ? seen : processState;
  const text = word.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
  return element('span', { class: `pill ${toneOf(word)}`, title: error ?? fault?.text }, text);
}

function buttonsOf(name, processState = 'down') {
  const button = (act, label, tone) => {
    // Unlike `disabled`, `aria-disabled` keeps the keyboard focus on the button.
    const aria = { 'aria-label': `${label} ${name}`, 'aria-disabled': processState === 'down' };
    return element('button', { class: tone, 'data-act': `${act}?node=${encodeURIComponent(name)}`, ...aria }, label);
  };
  const toggle = processState === 'paused' ? 'resume' : 'pause';
  return [button(toggle, toggle), button('kill', 'kill -9', 'bad')];
}

function decisionOf({ atUnixMs, kind, reason, sectionCount }) {
  const at = new Date(atUnixMs);
  const day =
    at.toDateString() === new Date().toDateString()
      ? ''
      : `${at.toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })} `;
  const sections = sectionCount > 0 && `, ${numberText(sectionCount)} section${sectionCount === 1 ? '' : 's'}`;
  return element(
    'li',
    {},
    element('time', { class: 'soft small', title: at.toISOString() }, day, at.toLocaleTimeString('en-GB')),
    element('div', {}, reason, element('p', { class: 'soft small' }, kind, sections)),
  );
}

function showProblems({ problems, warnings, next }) {
  const counted = (items, noun) =>
    items.length === 0 ? [] : [`${items.length} ${noun}${items.length === 1 ? '' : 's'}`];
  find('#trouble').hidden = problems.length + warnings.length === 0 && next === undefined;
  render(
    '#trouble h2',
    [...counted(problems, 'problem'), ...counted(warnings, 'warning')].join(', ') || 'Needs attention',
  );
  render(
    '#problems',
    problems.map((problem) => element('li', { class: 'problem' }, problem)),
    warnings.map((warning) => element('li', {}, warning)),
  );
  render('#next', next !== undefined && ['Next: ', element('code', {}, next.command), ` ${next.why}`]);
}

function checkOf({ title, value, verdict, details, runbook }) {
  const needsAction = verdict === 'warn' || verdict === 'bad';
  const list = element(
    'ul',
    {},
    details.map((detail) => element('li', {}, detail)),
  );
  const shown =
    details.length > OPEN_DETAILS_MAX
      ? element('details', {}, element('summary', {}, `Show all ${details.length}`), list)
      : list;
  const link =
    needsAction && element('a', { href: `#${runbook.toLowerCase()}`, 'aria-label': `Runbook: ${title}` }, 'Runbook');
  return element(
    'li',
    {},
    element('i', { class: verdict, role: 'img', 'aria-label': verdict }, MARKS[verdict]),
    element(
      'div',
      { class: 'spread' },
      element('span', {}, title),
      element('b', { class: needsAction ? verdict : 'soft' }, value),
    ),
    element('div', { class: 'soft small' }, shown, link),
  );
}

function showLoad({ isRunning, checkedCount, repeatCount, violationCount, failedCount, waitingCount }) {
  render('#load', isRunning ? 'Stop load' : 'Start load');
  find('#load').dataset.act = isRunning ? 'load/stop' : 'load/start';
  // A zero is good news only while calls get answers.
  const clean = isRunning && checkedCount > 0 && waitingCount === 0 ? 'ok' : 'none';
  const figure = (title, count, tone) =>
    element(
      'div',
      {},
      element('dt', { class: 'soft small' }, title),
      element('dd', { class: `big ${count > 0 ? tone : clean}` }, numberText(count)),
    );
  render(
    '#checker',
    figure('Repeats', repeatCount, 'bad'),
    figure('Order violations', violationCount, 'bad'),
    figure('Failed calls', failedCount, 'bad'),
    figure('Waiting calls', waitingCount, 'bad'),
  );
  render(
    '#checked',
    checkedCount > 0
      ? `${numberText(checkedCount)} numbers checked. Kill anything.`
      : 'Start the load, then kill any process.',
  );
}

/** Opens the section of the runbooks that `anchor` names, if there is one. */
export function showRunbook(markdown, anchor) {
  const sections = markdown.split(/^#+ /m).map((section) => section.split(/\n+/));
  const [title, ...lines] = sections.find(([heading]) => `#${heading.toLowerCase()}` === anchor) ?? [];
  if (title === undefined) return;
  render('#runbook h2', title);
  render(
    '#runbook div',
    lines.map((line) => element('p', {}, line.split(/(`[^`]+`|\*\*.+?\*\*|\[[^\]]+\]\(.+?\))/).map(inlineOf))),
  );
  if (!find('#runbook').open) find('#runbook').showModal();
}

function inlineOf(text) {
  if (text.startsWith('`')) return element('code', {}, text.slice(1, -1));
  if (text.startsWith('**')) return element('b', {}, text.slice(2, -2));
  const [, label, href] = /^\[(.+)\]\((.+)\)$/.exec(text) ?? [];
  if (href === undefined) return text;
  if (href.startsWith('#')) return element('a', { href }, label);
  // The console serves no other page of the manual, so it says where that page is.
  const { pathname, hash } = new URL(href, 'file:///docs/');
  return element('span', {}, label, ' (', element('code', {}, pathname.slice(1), hash), ')');
}
