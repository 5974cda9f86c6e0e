// Reads the search indexes of TypeDoc, pdoc and Javadoc, so that the site's own search can find their names.
// The reference for Go needs none of this, because it is a page of the manual.
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { inflateSync } from 'node:zlib';

interface ApiName {
  readonly title: string;
  /** The address within the library's reference. */
  readonly url: string;
}

/** Adds each public name of the references to the search index of a built site. */
export function addApiNamesToSearch(site: string): void {
  const file = join(site, 'search.json');
  const index = JSON.parse(readFileSync(file, 'utf8'));
  for (const [library, folder, namesIn] of [
    ['Node', 'api', nodeNames],
    ['Python', 'api/python', pythonNames],
    ['Java', 'api/java', javaNames],
  ] as const) {
    const path = ['Reference', `${library} API reference`];
    for (const { title, url } of namesIn(join(site, folder)))
      index.items.push({ location: `${folder}/${url}`, level: 2, title, text: '', path, tags: [] });
  }
  writeFileSync(file, JSON.stringify(index));
}

function nodeNames(folder: string): ApiName[] {
  const packed = Buffer.from(jsonIn(join(folder, 'assets', 'search.js'), /".*"/), 'base64');
  const rows: { name: string; url: string; parent?: string }[] = JSON.parse(inflateSync(packed).toString()).rows;
  // A parent begins with the name of its module.
  return rows
    .map(({ name, url, parent = '' }) => ({ title: [...parent.split('.').slice(1), name].join('.'), url }))
    .filter(({ title }) => !/__type|constructor/.test(title));
}

function pythonNames(folder: string): ApiName[] {
  const { documentStore } = jsonIn(join(folder, 'search.js'), /(?<=\/\*\* pdoc search index \*\/const docs = ).*(?=;)/);
  return Object.values<{ modulename: string; qualname?: string }>(documentStore.docs).flatMap(
    ({ modulename, qualname }) =>
      qualname === undefined || qualname.endsWith('__')
        ? []
        : { title: `${modulename}.${qualname}`, url: `${modulename.replaceAll('.', '/')}.html#${qualname}` },
  );
}

/** In Javadoc's indexes, `p` is the package, `c` the class, `l` the label, and `u` the anchor if it differs. */
function javaNames(folder: string): ApiName[] {
  const rowsOf = (kind: string): { p?: string; c?: string; l: string; u?: string }[] =>
    jsonIn(join(folder, `${kind}-search-index.js`), /\[.*\]/);
  return [...rowsOf('type'), ...rowsOf('member')].flatMap(({ p, c, l, u = l }) => {
    if (p === undefined || u.startsWith('%3Cinit')) return [];
    return c === undefined ? { title: l, url: `${p}/${l}.html` } : { title: `${c}.${l}`, url: `${p}/${c}.html#${u}` };
  });
}

/** Each generator writes its index as JSON within a script. */
function jsonIn(file: string, pattern: RegExp) {
  const [json] = pattern.exec(readFileSync(file, 'utf8')) ?? [];
  if (json === undefined) throw new Error(`${file} has no search index in the expected form`);
  return JSON.parse(json);
}
