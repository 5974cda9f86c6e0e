import type { Shape } from '../../harness/interfaces/json-shapes.ts';

/** What a reader of the JSON finds no longer, or of another type, each with its place. Pure. */
export function lostFields(before: Shape, now: Shape | undefined, place: string): string[] {
  if (now === undefined) return [`${place} is gone`];
  // What might be absent may always be there.
  if (typeof before === 'string' && typeof now === 'string' && (before === now || before === `${now}?`)) return [];
  if (isList(before) && isList(now)) return lostFields(before[0], now[0], `${place}[]`);
  if (!isObject(before) || !isObject(now)) return [`${place} was ${show(before)}, and is ${show(now)}`];
  return Object.entries(before).flatMap(([key, shape]) => {
    const name = key.replace(/\?$/, '');
    const isLess = key === name && now[name] === undefined && now[`${name}?`] !== undefined;
    return isLess
      ? [`${place}.${name} may be absent now`]
      : lostFields(shape, now[name] ?? now[`${name}?`], `${place}.${name}`);
  });
}

function isList(shape: Shape): shape is readonly [Shape] {
  return Array.isArray(shape);
}

function isObject(shape: Shape): shape is { readonly [key: string]: Shape } {
  return typeof shape === 'object' && !isList(shape);
}

function show(shape: Shape): string {
  if (typeof shape === 'string') return shape;
  return isList(shape) ? 'a list' : 'an object';
}
