import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { parse, parseAllDocuments } from 'yaml';
import { figure } from '../harness/figure.ts';
import { need, run } from '../harness/processes/tools.ts';
import { projectRoot } from '../harness/project-root.ts';
import { describePreviousRelease, type Release, releasedOrSkip } from '../harness/releases/released.ts';
import { BASE, CHANGES, type Values } from './surface/chart-values.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const CHART = join('deploy', 'helm', 'seqsvr');
/** The checksum of the config files changes with every key that a later release adds. */
const CHECKSUM = 'checksum/config';

describePreviousRelease('a values file for the released chart', defineSuite);

/**
 * The effect of some values is what they add to the rendered objects, and what they take away. Whatever no value
 * decides, such as a probe, may change.
 */
function defineSuite(this: Mocha.Suite, release: Release): void {
  this.timeout(60_000);
  let root: string;
  let folder: string;
  let base: readonly string[] | undefined;

  before(async function () {
    ({ root } = await releasedOrSkip(this, release));
    folder = temporaryFolder();
    writeFileSync(join(folder, 'base.json'), JSON.stringify(BASE));
  });

  it('still has every released value, with the same default', function () {
    const before = leavesOf(defaultsOf(root));
    figure(this, `${before.length} values`);
    expect(leavesOf(defaultsOf(projectRoot))).to.include.deep.members(before);
    const changed = Object.values(CHANGES).flatMap((values) => leavesOf(values));
    const untried = before.filter(([path]) => !changed.some(([other]) => `${other}.`.startsWith(`${path}.`)));
    expect(untried, 'values that no case sets').to.deep.equal([]);
  });

  for (const [what, values] of Object.entries(CHANGES)) {
    it(`keeps the effect of its values: ${what}`, function () {
      need(this, 'helm');
      base ??= render(root, []);
      const [before, now] = [new Set(render(root, [values])), new Set(render(projectRoot, [values]))];
      const added = [...before].filter((fact) => !base?.includes(fact) || fact.endsWith(' exists'));
      const removed = base.filter((fact) => !before.has(fact));
      figure(this, `${added.length} facts hold, ${removed.length} are gone`);
      expect(removed).to.have.length.greaterThan(20);
      expect({
        missing: added.filter((fact) => !now.has(fact)),
        left: removed.filter((fact) => now.has(fact)),
      }).to.deep.equal({ missing: [], left: [] });
    });
  }

  /** Renders the chart of a checkout for a user who has copied the released values.yaml and changed it. */
  function render(checkout: string, changes: readonly Values[]): string[] {
    const files = [join(root, CHART, 'values.yaml'), join(folder, 'base.json')];
    for (const [at, values] of changes.entries()) {
      const file = join(folder, `changes-${at}.json`);
      writeFileSync(file, JSON.stringify(values));
      files.push(file);
    }
    const flags = ['--namespace', 'shop', '--values', files.join()];
    const { code, text } = run('helm', ['template', 'ids', join(checkout, CHART), ...flags]);
    expect(code, text).to.equal(0);
    return parseAllDocuments(text).flatMap((document) => {
      const object = document.toJS() as { readonly kind: string; readonly metadata: { readonly name: string } } | null;
      if (object === null) return [];
      const place = `${object.kind}/${object.metadata.name}`;
      return [`${place} exists`, ...factsOf(object, place)];
    });
  }
}

function defaultsOf(root: string): Values {
  return parse(readFileSync(join(root, CHART, 'values.yaml'), 'utf8')) as Values;
}

/** Every setting with its path. A list and an empty map each count as one. */
function leavesOf(value: unknown, path = ''): (readonly [string, unknown])[] {
  const isMap = typeof value === 'object' && value !== null && !Array.isArray(value);
  const entries = isMap ? Object.entries(value) : [];
  return entries.length === 0
    ? [[path, value]]
    : entries.flatMap(([key, inside]) => leavesOf(inside, `${path}.${key}`));
}

/**
 * Every scalar of an object as `place = value`, also inside its config files. The items of a list have no index, so
 * that a later release may insert others.
 */
function factsOf(value: unknown, place: string): string[] {
  if (place.endsWith(CHECKSUM)) return [];
  if (typeof value === 'string' && place.endsWith('.yaml')) return factsOf(parse(value), place);
  if (Array.isArray(value))
    return value.flatMap((item: { readonly name?: string }) => factsOf(item, `${place}[${item.name ?? ''}]`));
  if (typeof value !== 'object' || value === null) return [`${place} = ${String(value)}`];
  return Object.entries(value).flatMap(([key, inside]) => factsOf(inside, `${place}.${key}`));
}
