import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { manifestOf } from './client-package.ts';

/**
 * The declarations behind `seqsvr/client` and `seqsvr/testing`, or behind `seqsvr-client`, in the package at `root`.
 * They are below `dist` and without their ending.
 */
export function entriesOf(root: string): readonly string[] {
  const { name, exports } = manifestOf(root);
  return (name === 'seqsvr' ? ['./client', './testing'] : ['.']).map((entry) =>
    (exports[entry] as { readonly types: string }).types.slice('./dist/'.length, -'.d.ts'.length),
  );
}

/** Types without an exported name, of options for the project's own tests: nobody else has a value of them. */
const OWN: Readonly<Record<string, string>> = {
  'src/rpc/wire': 'export type Wire = object;',
  'src/rpc/transport': 'export type Transport = object;',
};

/** What takes the place of some text in one of the declarations. */
export interface Edit {
  /** Without its ending: `src/client/options`. */
  readonly file: string;
  readonly from: string;
  readonly to: string;
}

/**
 * Writes the declarations that the entries lead to below `into`, in a form that the compiler compares to the end: with
 * their private parts no two classes are alike, and parameters of methods may be narrower than promised. Throws when
 * the text to be edited is not there.
 */
export function writeTypings(dist: string, into: string, edit?: Edit): void {
  const found = new Set<string>(entriesOf(dirname(dist)));
  // A set goes on with what joins it meanwhile.
  for (const file of found) {
    const whole = OWN[file] ?? readFileSync(join(dist, `${file}.d.ts`), 'utf8');
    const text = comparable(edit?.file === file ? edited(whole, edit) : whole);
    for (const [, path = ''] of text.matchAll(/(?:\bfrom |\bimport\()['"](\..+?)\.[jt]s['"]/g))
      found.add(join(dirname(file), path));
    const target = join(into, `${file}.d.ts`);
    mkdirSync(dirname(target), { recursive: true });
    writeFileSync(target, text);
  }
}

/** Every type that a declaration exports by name, classes too. */
export function exportedTypes(dist: string, entry: string): string[] {
  const text = withoutComments(readFileSync(join(dist, `${entry}.d.ts`), 'utf8'));
  const listed = [...text.matchAll(/^export (?:type )?\{(.*?)\}/gms)].flatMap(([, names = '']) => names.split(','));
  const declared = [...text.matchAll(/^export (?:declare )?(?:type|interface|class) (\w+)/gm)].map(
    ([, name = '']) => name,
  );
  return [...listed.map((name) => name.trim().replace(/^type /, '')), ...declared].filter((name) =>
    /^[A-Z]/.test(name),
  );
}

function edited(text: string, { file, from, to }: Edit): string {
  if (!text.includes(from)) throw new Error(`${file} does not say '${from}'`);
  return text.replace(from, to);
}

function comparable(text: string): string {
  const bare = withoutComments(text).replaceAll(/^ +#private;\n/gm, '');
  const symbols = [...bare.matchAll(/^declare const (\w+): unique symbol;/gm)].map(([, name = '']) => name);
  return withoutMethods(symbols.reduce((rest, name) => rest.replaceAll(`[${name}]`, name), bare));
}

function withoutComments(text: string): string {
  return text.replaceAll(/\/\*.*?\*\//gs, '');
}

/** The name of a method, and what stands before its parameters. */
const METHOD = /^( +(?:static )?(?!constructor\b)(?:\w+\??|\[Symbol\.\w+\]))((?:<.*?>)?\()/gm;

/**
 * `next(uid: Uid): Seq` becomes `next: (uid: Uid) => Seq`: only of functions in properties the compiler compares the
 * parameters strictly. A property has no overloads, so all but the last, most general signature of a method become
 * optional properties.
 */
function withoutMethods(text: string): string {
  const pieces: string[] = [];
  let done = 0;
  const methods = [...text.matchAll(METHOD)];
  for (const [at, { 0: head, 1: name = '', 2: bracket = '', index }] of methods.entries()) {
    const next = methods[at + 1];
    const isOverload = next?.[1] === name && !/^\}/m.test(text.slice(index, next.index));
    const earlierCount = methods.slice(0, at).filter((method) => method[1] === name).length;
    const parameters = index + head.length;
    const end = endOfParameters(text, parameters);
    if (index < done || !text.startsWith('): ', end)) continue;
    pieces.push(
      text.slice(done, index),
      isOverload ? `${name}Overload${earlierCount}?` : name,
      ': ',
      bracket,
      text.slice(parameters, end),
      ') => ',
    );
    done = end + '): '.length;
  }
  return [...pieces, text.slice(done)].join('');
}

/** Where the bracket closes that was opened just before `from`. */
function endOfParameters(text: string, from: number): number {
  let depth = 1;
  let at = from;
  for (; depth > 0 && at < text.length; at += 1) depth += Number(text[at] === '(') - Number(text[at] === ')');
  return at - 1;
}
