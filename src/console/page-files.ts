/**
 * The files of the page that come from elsewhere in a checkout, with their paths from its root. A package has copies
 * of them beside the page's own files.
 */
export const BORROWED_FILES: ReadonlyMap<string, string> = new Map([
  ['uplot.js', 'node_modules/uplot/dist/uPlot.iife.min.js'],
  ['uplot.css', 'node_modules/uplot/dist/uPlot.min.css'],
  ['uplot-license.txt', 'node_modules/uplot/LICENSE'],
  // The console shows the runbooks itself, because it makes no request to anywhere else.
  ['runbooks.txt', 'docs/runbooks.md'],
]);

/** Returns the location of a file of the console's page. The file may not exist. */
export function pageFile(name: string): URL {
  const borrowed = import.meta.url.endsWith('.ts') ? BORROWED_FILES.get(name) : undefined;
  return new URL(borrowed === undefined ? `page/${name}` : `../../${borrowed}`, import.meta.url);
}
