import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { projectRoot } from '../project-root.ts';
import { JSON_SHAPES, type Shape } from './json-shapes.ts';
import { mismatches } from './shape.ts';

describe('JSON shape validation (mismatches)', () => {
  const rows: readonly [string, unknown, Shape, string[]][] = [
    ['accepts a matching value', { a: '1', b: [{ c: 2 }] }, { a: 'uint64', b: [{ c: 'number' }], d: 'text?' }, []],
    [
      'accepts a missing object if its key ends in ?',
      { b: { c: 'x' } },
      { 'a?': { c: 'text' }, 'b?': { c: 'text' } },
      [],
    ],
    ['reports a missing field', {}, { a: 'text' }, ['$.a is missing']],
    ['reports an unexpected field', { a: 1 }, {}, ['$.a is not in the shape']],
    ['reports a uint64 given as a number', { a: 1 }, { a: 'uint64' }, ['$.a is 1, not uint64']],
    [
      'reports a uint64 that is out of range',
      '18446744073709551616',
      'uint64',
      ['$ is "18446744073709551616", not uint64'],
    ],
    ['reports an unsafe integer', { a: 2 ** 53 }, { a: 'number' }, ['$.a is 9007199254740992, not number']],
    ['checks each item of a list', ['a', 1], ['text'], ['$[1] is 1, not text']],
    ['checks each value under the key *', { x: 'a' }, { '*': 'number' }, ['$.x is "a", not number']],
    [
      'reports a list in place of an object, and the reverse',
      { a: [], b: {} },
      { a: { x: 'text' }, b: ['text'] },
      ['$.a is no object', '$.b is no list'],
    ],
  ];
  for (const [what, value, shape, wrong] of rows) it(what, () => expect(mismatches(value, shape)).to.deep.equal(wrong));

  it('JSON_SHAPES has a shape for every kind that a command prints', () => {
    const folder = join(projectRoot, 'src', 'cli');
    const sources = readdirSync(folder, { recursive: true, encoding: 'utf8' })
      .filter((file) => file.endsWith('.ts'))
      .map((file) => readFileSync(join(folder, file), 'utf8'));
    const kinds = sources.flatMap((text) => [...text.matchAll(/\bkind: '([A-Z]\w+)'/g)].map(([, kind = '']) => kind));
    expect(kinds.length).to.be.greaterThan(40);
    expect(kinds.filter((kind) => JSON_SHAPES[kind] === undefined)).to.deep.equal([]);
  });
});
