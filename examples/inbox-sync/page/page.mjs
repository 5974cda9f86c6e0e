import { follow } from 'seqsvr/device';
import { Device } from '../device.js';
import { Outbox } from './outbox.mjs';

const PENDING_LABELS = { PUT: 'Sending', PATCH: 'Saving', DELETE: 'Deleting' };

const uid = new URLSearchParams(location.search).get('uid') ?? '42';
const syncUrl = `/sync/${uid}`;
const list = document.querySelector('ol');
const form = document.querySelector('body > form');
/** The list's items by id. They are reused, so that an update keeps the focus and a running edit. */
const items = new Map();
const device = restore();
let outbox;

function show(selector, text) {
  document.querySelector(selector).textContent = text;
}

/** The rows and their `resume` are saved in one step, and each tab has its own. */
function save() {
  try {
    sessionStorage.setItem(syncUrl, JSON.stringify(device.copy));
  } catch (error) {
    console.warn('cannot save the inbox, so a reload resumes from an older page', error);
  }
}

function restore() {
  try {
    return new Device('tab', JSON.parse(sessionStorage.getItem(syncUrl)));
  } catch (error) {
    console.warn('cannot restore the inbox, so it is synced from the start', error);
    return new Device('tab');
  }
}

/** Returns the messages by id, as they will be once the pending changes are stored, and then the refused changes. */
function shownMessages() {
  const shown = new Map(device.messages.map(({ id, text }) => [id, { text }]));
  for (const { id, method, body } of outbox.pendingFor(device)) {
    const isNew = method === 'PUT' && device.copy.get(id) === undefined;
    if (isNew || shown.has(id)) shown.set(id, { text: body ?? shown.get(id).text, pending: method });
  }
  for (const { key, body, refusal } of outbox.refused) shown.set(key, { text: body ?? 'A deletion', refusal });
  return shown;
}

function render() {
  const shown = shownMessages();
  for (const [id, item] of items) {
    if (shown.has(id)) continue;
    item.remove();
    items.delete(id);
  }
  for (const [at, [id, { text, pending, refusal }]] of [...shown].entries()) {
    const item = items.get(id) ?? createItem(id);
    item.querySelector('span').textContent = text;
    item.querySelector('small').textContent = refusal ? `Refused: ${refusal}` : (PENDING_LABELS[pending] ?? '');
    item.classList.toggle('pending', pending !== undefined);
    item.classList.toggle('refused', refusal !== undefined);
    for (const button of item.querySelectorAll('button')) button.disabled = pending === 'DELETE';
    if (list.children[at] !== item) list.insertBefore(item, list.children[at] ?? null);
  }
  show('#count', device.messages.length);
  show('#cursor', device.cursor);
}

function createItem(id) {
  const item = document.querySelector('template').content.firstElementChild.cloneNode(true);
  const editor = item.querySelector('form');
  const setEditing = (isEditing) => {
    item.classList.toggle('editing', isEditing);
    (isEditing ? editor.elements.text : item.querySelector('.edit')).focus();
  };
  item.querySelector('.edit').addEventListener('click', () => {
    editor.elements.text.value = item.querySelector('span').textContent;
    setEditing(true);
  });
  editor.addEventListener('submit', (event) => {
    event.preventDefault();
    if (change(id, { method: 'PATCH', body: editor.elements.text.value })) setEditing(false);
  });
  editor.addEventListener('reset', () => setEditing(false));
  editor.addEventListener('keydown', ({ key }) => key === 'Escape' && editor.reset());
  item.querySelector('.delete').addEventListener('click', ({ detail: clickCount }) => {
    // By the second click of a double click, another message may have moved under the pointer.
    if (clickCount <= 1) change(id, { method: 'DELETE' });
  });
  item.querySelector('.dismiss').addEventListener('click', () => outbox.dismiss(id));
  items.set(id, item);
  return item;
}

/** Returns whether the change was queued. */
function change(id, request) {
  try {
    outbox.add(device.copy.get(id) ?? { id }, request);
    show('[role=alert]', '');
    return true;
  } catch (error) {
    show('[role=alert]', `Not sent: ${error.message}`);
    return false;
  }
}

async function stayInSync() {
  const onRetry = (error) => show('[role=status]', `Reconnecting: ${error.message}`);
  for await (const _ of follow(syncUrl, { copy: device.copy, onRetry })) {
    show('[role=status]', 'Connected');
    save();
    render();
  }
}

form.addEventListener('submit', (event) => {
  event.preventDefault();
  if (change(crypto.randomUUID(), { method: 'PUT', body: form.elements.text.value })) form.reset();
});

if (/^\d{1,20}$/.test(uid)) {
  show('h1', `Inbox ${uid}`);
  outbox = new Outbox(`/inboxes/${uid}`, render);
  render();
  form.inert = false; // Without this script, a send would reload the page and lose its text.
  stayInSync().catch((error) => show('[role=status]', `Stopped: ${error.message}`));
} else {
  show('[role=status]', `uid must be a decimal number, got '${uid}'`);
}
