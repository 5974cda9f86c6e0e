// Checks the links of the built site, because the generator does not look into the API references.
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';

/** Returns `PAGE: LINK` for each link to a missing file or anchor. */
export function brokenLinksIn(site: string): string[] {
  const anchors = new Map<string, Set<string>>();
  const anchorsOf = (file: string) => anchors.getOrInsertComputed(file, () => new Set(valuesOf('id', file)));
  const isBroken = (link: string, page: string): boolean => {
    const url = new URL(link, pathToFileURL(page));
    if (url.protocol !== 'file:') return false;
    const file = join(fileURLToPath(url), url.pathname.endsWith('/') ? 'index.html' : '');
    if (!existsSync(file)) return true;
    return url.hash !== '' && file.endsWith('.html') && !anchorsOf(file).has(decodeURIComponent(url.hash.slice(1)));
  };
  // The page for errors has absolute links, because it answers at any address.
  const pages = readdirSync(site, { recursive: true, encoding: 'utf8' }).filter(
    (name) => name.endsWith('.html') && name !== '404.html',
  );
  return pages.flatMap((name) => {
    const page = join(site, name);
    const links = [...new Set(valuesOf('(?:href|src)', page))];
    return links.filter((link) => isBroken(link, page)).map((link) => `${relative(site, page)}: ${link}`);
  });
}

function valuesOf(attribute: string, file: string): string[] {
  const markup = readFileSync(file, 'utf8').replaceAll(/(<script[^>]*>).*?<\/script>/gs, '$1');
  const found = markup.matchAll(new RegExp(`<[^<>]*?\\s${attribute}="([^"]*)"`, 'g'));
  return [...found].map(([, value = '']) =>
    value.replaceAll('&lt;', '<').replaceAll('&gt;', '>').replaceAll('&amp;', '&'),
  );
}
