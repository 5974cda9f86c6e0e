// Builds and updates elements. Strings only ever become text nodes, so names, keys and reasons cannot inject markup.

export const find = (selector) => document.querySelector(selector);

/** Creates an element. Children are elements, strings or arrays of them; `false` and `undefined` are left out. */
export function element(tag, attributes, ...children) {
  const created = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) setAttribute(created, name, value);
  created.append(...children.flat().filter((child) => child !== false && child !== undefined));
  return created;
}

/** Updates the children of `target` in place, so that focus, selection and scroll positions survive a refresh. */
export function render(target, ...children) {
  patchChildren(typeof target === 'string' ? find(target) : target, element('div', {}, ...children));
}

function patchChildren(target, source) {
  const wanted = [...source.childNodes];
  const present = [...target.childNodes];
  for (const extra of present.slice(wanted.length)) extra.remove();
  for (const [index, node] of wanted.entries()) {
    if (index < present.length) patch(present[index], node);
    else target.append(node);
  }
}

function patch(target, source) {
  if (target.isEqualNode(source)) return;
  if (target.nodeName !== source.nodeName || target.nodeType === Node.TEXT_NODE) {
    target.replaceWith(source);
    return;
  }
  // The user decides whether a <details> is open.
  for (const name of target.getAttributeNames())
    if (name !== 'open' && !source.hasAttribute(name)) target.removeAttribute(name);
  for (const { name, value } of source.attributes) setAttribute(target, name, value);
  patchChildren(target, source);
}

function setAttribute(target, name, value) {
  // The content security policy forbids the style attribute, but not the style object.
  if (name === 'style') target.style.cssText = value;
  else if (value !== undefined) target.setAttribute(name, value);
}

const WHOLE = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const SMALL = new Intl.NumberFormat('en', { maximumSignificantDigits: 2 });

/** Formats a number, or a 64-bit integer given as a string. An unknown value is a dash. */
export function numberText(value) {
  if (value === undefined || value === null) return '–';
  if (typeof value === 'string') return WHOLE.format(BigInt(value));
  return (value < 10 ? SMALL : WHOLE).format(value);
}

export const percentText = (share) => `${numberText(share * 100)}%`;
