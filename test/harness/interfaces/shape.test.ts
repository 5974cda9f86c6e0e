import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { projectRoot } from '../project-root.js';
import { JSON_SHAPES, type Shape } from './json-shapes.js';
import { mismatches } from './shape.js';

describe('a shape of JSON', () => {
  const rows: readonly [string, unknown, Shape, string[]][] = [
    ['takes what it says', { a: '1', b: [{ c: 2 }] }, { a: 'uint64', b: [{ c: 'number' }], d: 'text?' }, []],
    [
      'lets an object be absent when its key says so',
      { b: { c: 'x' } },
      { 'a?': { c: 'text' }, 'b?': { c: 'text' } },
      [],
    ],
    ['misses what is not there', {}, { a: 'text' }, ['$.a is missing']],
    ['finds a field too many', { a: 1 }, {}, ['$.a is not in the shape']],
    ['finds a 64-bit value that is a number', { a: 1 }, { a: 'uint64' }, ['$.a is 1, not uint64']],
    [
      'finds a 64-bit value that is too large',
      '18446744073709551616',
      'uint64',
      ['$ is "18446744073709551616", not uint64'],
    ],
    ['finds a number that lost digits', { a: 2 ** 53 }, { a: 'number' }, ['$.a is 9007199254740992, not number']],
    ['looks at each item', ['a', 1], ['text'], ['$[1] is 1, not text']],
    ['looks at each value under any key', { x: 'a' }, { '*': 'number' }, ['$.x is "a", not number']],
    [
      'takes no list for an object, and no object for a list',
      { a: [], b: {} },
      { a: { x: 'text' }, b: ['text'] },
      ['$.a is no object', '$.b is no list'],
    ],
  ];
  for (const [what, value, shape, wrong] of rows) it(what, () => expect(mismatches(value, shape)).to.deep.equal(wrong));

  it('is documented for every kind that a command prints', () => {
    const folder = join(projectRoot, 'src', 'cli');
    const sources = readdirSync(folder, { recursive: true, encoding: 'utf8' })
      .filter((file) => file.endsWith('.ts'))
      .map((file) => readFileSync(join(folder, file), 'utf8'));
    const kinds = sources.flatMap((text) => [...text.matchAll(/\bkind: '([A-Z]\w+)'/g)].map(([, kind = '']) => kind));
    expect(kinds.length).to.be.greaterThan(40);
    expect(kinds.filter((kind) => JSON_SHAPES[kind] === undefined)).to.deep.equal([]);
  });
});
