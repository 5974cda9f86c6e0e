import { Outbox } from './outbox.mjs';
import { follow } from './sync.mjs';

const PENDING_LABELS = { PUT: 'Sending', PATCH: 'Saving', DELETE: 'Deleting' };

const uid = new URLSearchParams(location.search).get('uid') ?? '42';
const inboxUrl = `/inboxes/${uid}`;
const list = document.querySelector('ol');
const form = document.querySelector('form');
/** The list's items by message id. They are reused, so that an update keeps the focus. */
const items = new Map();
let device;
let outbox;

function show(selector, text) {
  document.querySelector(selector).textContent = text;
}

/** Returns the messages by id, as they will be once the pending changes are stored. */
function shownMessages() {
  const shown = new Map(device.messages.map(({ id, text }) => [id, { text }]));
  for (const { id, method, body } of outbox.pendingFor(device)) {
    const isNew = method === 'PUT' && device.find(id) === undefined;
    if (isNew || shown.has(id)) shown.set(id, { text: body ?? shown.get(id).text, pending: method });
  }
  return shown;
}

function render() {
  const shown = shownMessages();
  for (const [id, item] of items) {
    if (shown.has(id)) continue;
    item.remove();
    items.delete(id);
  }
  for (const [at, [id, { text, pending }]] of [...shown].entries()) {
    const item = items.get(id) ?? createItem(id);
    item.querySelector('span').textContent = text;
    item.querySelector('small').textContent = PENDING_LABELS[pending] ?? '';
    item.classList.toggle('pending', pending !== undefined);
    for (const button of item.querySelectorAll('button')) button.disabled = pending === 'DELETE';
    if (list.children[at] !== item) list.insertBefore(item, list.children[at] ?? null);
  }
  show('#count', device.messages.length);
  show('#cursor', device.cursor);
}

function createItem(id) {
  const item = document.querySelector('template').content.firstElementChild.cloneNode(true);
  item.querySelector('.edit').addEventListener('click', () => {
    const body = prompt('Edit the message', item.querySelector('span').textContent);
    if (body) change(id, { method: 'PATCH', body });
  });
  item.querySelector('.delete').addEventListener('click', ({ detail: clickCount }) => {
    // By the second click of a double click, another message may have moved under the pointer.
    if (clickCount <= 1) change(id, { method: 'DELETE' });
  });
  items.set(id, item);
  return item;
}

/** Returns whether the change was queued. */
function change(id, request) {
  try {
    outbox.add(device.find(id) ?? { id }, request);
    show('[role=alert]', '');
    return true;
  } catch (error) {
    show('[role=alert]', `Not sent: ${error.message}`);
    return false;
  }
}

form.addEventListener('submit', (event) => {
  event.preventDefault();
  if (change(crypto.randomUUID(), { method: 'PUT', body: form.elements.text.value })) form.reset();
});

if (/^\d{1,20}$/.test(uid)) {
  show('h1', `Inbox ${uid}`);
  device = follow(inboxUrl, { onChange: render, onStatus: (text) => show('[role=status]', text) });
  outbox = new Outbox(inboxUrl, {
    onChange: render,
    onRefusal: ({ body }, reason) => show('[role=alert]', `Refused: ${body ?? 'a deletion'} (${reason})`),
  });
  render();
} else {
  show('[role=status]', `uid must be a decimal number, got '${uid}'`);
  form.remove();
}
