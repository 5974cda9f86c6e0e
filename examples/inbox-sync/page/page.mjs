import { follow, write } from './sync.mjs';

const uid = new URLSearchParams(location.search).get('uid') ?? '42';
const inboxUrl = `/inboxes/${uid}`;
const list = document.querySelector('ol');
const form = document.querySelector('form');
/** The list's items by message id. They are reused, so that an update keeps the focus. */
const items = new Map();

function show(selector, text) {
  document.querySelector(selector).textContent = text;
}

function render({ messages, cursor }) {
  const ids = new Set(messages.map(({ id }) => id));
  for (const [id, item] of items) {
    if (ids.has(id)) continue;
    item.remove();
    items.delete(id);
  }
  for (const [at, { id, text }] of messages.entries()) {
    const item = items.get(id) ?? createItem(id);
    item.querySelector('span').textContent = text;
    if (list.children[at] !== item) list.insertBefore(item, list.children[at] ?? null);
  }
  show('#count', messages.length);
  show('#cursor', cursor);
}

function createItem(id) {
  const item = document.querySelector('template').content.firstElementChild.cloneNode(true);
  item.querySelector('.edit').addEventListener('click', () => {
    const body = prompt('Edit the message', item.querySelector('span').textContent);
    if (body) change(id, { method: 'PATCH', body });
  });
  item.querySelector('.delete').addEventListener('click', () => change(id, { method: 'DELETE' }));
  items.set(id, item);
  return item;
}

/** The result arrives through the stream, as it does in every other tab. */
function change(id, request) {
  show('[role=alert]', '');
  write(`${inboxUrl}/messages/${id}`, request).catch((error) => show('[role=alert]', error));
}

form.addEventListener('submit', (event) => {
  event.preventDefault();
  change(crypto.randomUUID(), { method: 'PUT', body: form.elements.text.value });
  form.reset();
});

if (/^\d{1,20}$/.test(uid)) {
  show('h1', `Inbox ${uid}`);
  follow(inboxUrl, { onChange: render, onStatus: (text) => show('[role=status]', text) });
} else {
  show('[role=status]', `uid must be a decimal number, got '${uid}'`);
  form.remove();
}
