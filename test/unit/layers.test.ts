import { readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { expect } from 'chai';
import { pathsBelow } from '../harness/platform.ts';
import { projectRoot } from '../harness/project-root.ts';

/** Which folder of src may import which, its own aside. ARCHITECTURE.md draws the same picture. */
const MAY_IMPORT: Readonly<Record<string, RegExp>> = {
  base: /^$/,
  model: /^base\//,
  raft: /^base\//,
  rpc: /^(base|model)\/|^raft\/(types|messages?)\.ts$/,
  store: /^(base|model|raft|rpc)\//,
  arbiter: /^(base|model)\//,
  service: /^(base|model|rpc)\//,
  alloc: /^(base|model|rpc|service)\/|^store\/client\//,
  client: /^(base|model|rpc)\//,
  testing: /^(base|model|rpc|service|alloc)\//,
  telemetry: /^(base|model|rpc)\//,
  admin: /^(base|model|rpc)\/|^store\/client\//,
  console: /^(base|model|rpc|admin|telemetry)\//,
  gateway: /^(base|model|rpc|service|client)\//,
  verify: /^(base|model)\//,
  mark: /^base\/|^\.\.\/mark\/mark-\w+\.json$/,
  config: /^(base|model|alloc)\//,
  daemon: /^(?!cli\/)/,
  cli: /./,
};
/** The only places that know a package. A package that is not here is not to be used. */
const PACKAGE_LIVES_IN: Readonly<Record<string, RegExp>> = {
  '@grpc/grpc-js': /^rpc\//,
  '@grpc/proto-loader': /^rpc\/server\/reflection\.ts$/,
  '@grpc/reflection': /^rpc\/server\/reflection\.ts$/,
  '@bufbuild/protobuf': /^rpc\/(gen\/|codec\/seq-service)/,
  '@peculiar/x509': /^cli\/cert\/x509\.ts$/,
  'reflect-metadata': /^cli\/cert\/x509\.ts$/,
  '@opentelemetry/api': /^base\/tracing\.ts$/,
  'classic-level': /^store\/storage\/classic-level\.ts$/,
  yargs: /^cli\//,
  yaml: /^(cli|config)\//,
  zod: /^config\//,
  'csv-parse': /^cli\/import\/tables\.ts$/,
  'modern-tar': /^cli\/(debug\/|init\/host-)bundle\.ts$/,
  ioredis: /^cli\/import\/redis\.ts$/,
  '@exodus/bytes': /^base\/text-file\.ts$/,
  'damerau-levenshtein': /^base\/did-you-mean\.ts$/,
  semver: /^daemon\/dependency-floors\.ts$/,
  'string-width': /^cli\/print\/table\.ts$/,
  pino: /^telemetry\//,
  'prom-client': /^telemetry\//,
};
/** Same input, same output: no clock, no randomness, no waiting, no outside world. */
const PURE = [
  /^client\/(retry-policy|order-checker|feed\/(paging|sent-rows)|routing\/(table|reply-validator)|transport\/frame)/,
  /^(model|verify|store\/state)\//,
  /^raft\/(?!driver\/(driver|writer|pending))/,
  /^arbiter\/(?!arbiter|leader-term|operator-requests|port)/,
  /^alloc\/counters\/(counters|page|preallocator)/,
  /^alloc\/readers\//,
  /^store\/snapshot\/restart-state/,
];
/** It runs in browsers, and so imports nothing. */
const DEVICE = 'client/device.ts';
const IMPURE = /\bawait\b|\basync\b|\bsystemClock\b|\bsystemRandom\b|['"]node:(?!crypto)/;
const CLOCK_OR_DICE = new RegExp(
  String.raw`\bDate\.|\bnew Date\b|\bperformance\.|\bhrtime\b|\bset(Timeout|Interval|Immediate)\b` +
    String.raw`|\bAbortSignal\.timeout|Math\.random|random(Bytes|UUID|Int)|node:timers`,
);

describe('the layering of src', () => {
  const sources = pathsBelow(join(projectRoot, 'src'))
    .filter((path) => path.endsWith('.ts'))
    .map((path) => ({ path, text: withoutComments(readFileSync(join(projectRoot, 'src', path), 'utf8')) }));
  const handMade = sources.filter(({ path }) => !path.startsWith('rpc/gen/'));
  const imports = sources.flatMap(({ path, text }) =>
    [...text.matchAll(/(?:\bfrom|\bimport)\s*\(?\s*['"]([^'"]+)['"]/g)].map(([, target = '']) => ({ path, target })),
  );

  it('allows only the imports between folders that MAY_IMPORT lists', () => {
    const wrong = imports.filter(({ path, target }) => {
      // This entry point only re-exports the folder `testing`.
      const folder = path === 'client/testing.ts' ? 'testing' : (path.split('/')[0] ?? '');
      const found = posix.join(posix.dirname(path), target);
      return target.startsWith('.') && !found.startsWith(`${folder}/`) && MAY_IMPORT[folder]?.test(found) !== true;
    });
    expect(wrong).to.deep.equal([]);
  });

  it('has no import cycle, including type imports', () => {
    const edges = imports
      .filter(({ target }) => target.startsWith('.'))
      .map(({ path, target }) => ({ from: path, to: posix.join(posix.dirname(path), target) }));
    expect(inCircles(edges)).to.deep.equal([]);
    expect(inCircles([...edges, { from: 'base/assert.ts', to: 'client/client.ts' }])).to.not.deep.equal([]);
  });

  it('has no import cycle between the folders of cli', () => {
    const folderOf = (path: string): string => path.split('/', 2).join('/');
    const edges = imports
      .filter(({ path, target }) => path.startsWith('cli/') && target.startsWith('.'))
      .map(({ path, target }) => ({ from: folderOf(path), to: folderOf(posix.join(posix.dirname(path), target)) }))
      .filter(({ from, to }) => from !== to);
    expect(inCircles(edges)).to.deep.equal([]);
    expect(inCircles([...edges, { from: 'cli/print', to: 'cli/connect' }])).to.not.deep.equal([]);
  });

  it('connects commands to a cluster only in cli/connect', () => {
    const connects = /\bnew (ChannelPool|StoreFinder|ClientCore)\b|\bSeqClient\.connect\b|\btransportOf\b/;
    expect(offences(handMade, (path) => /^cli\/(?!connect\/)/.test(path), connects)).to.deep.equal([]);
  });

  it('imports each npm package only where PACKAGE_LIVES_IN allows', () => {
    const wrong = imports.filter(({ path, target }) => {
      const name = target.split('/', target.startsWith('@') ? 2 : 1).join('/');
      return !/^(\.|node:)/.test(target) && PACKAGE_LIVES_IN[name]?.test(path) !== true;
    });
    expect(wrong).to.deep.equal([]);
  });

  it('lets the module for devices import nothing', () => {
    expect(sources.map(({ path }) => path)).to.include(DEVICE);
    expect(imports.filter(({ path }) => path === DEVICE)).to.deep.equal([]);
  });

  it('keeps clocks and randomness in base', () => {
    expect(offences(handMade, (path) => !path.startsWith('base/') && path !== DEVICE, CLOCK_OR_DICE)).to.deep.equal([]);
  });

  it('creates timers only in base/clock.ts, because Node timers overflow beyond 24.8 days', () => {
    const timers = /\bset(Timeout|Interval)\b|\bAbortSignal\.timeout|node:timers/;
    expect(offences(handMade, (path) => path !== 'base/clock.ts' && path !== DEVICE, timers)).to.deep.equal([]);
  });

  it('uses systemClock and systemRandom only in base, cli, daemon, client and testing', () => {
    expect(
      offences(handMade, (path) => !/^(base|cli|daemon|client|testing)\//.test(path), /\bsystem(Clock|Random)\b/),
    ).to.deep.equal([]);
  });

  it('keeps async code, clocks, randomness and Node I/O modules out of pure files', () => {
    expect(offences(handMade, (path) => PURE.some((pure) => pure.test(path)), IMPURE)).to.deep.equal([]);
  });

  it('gives each type, interface and class a unique name', () => {
    const names = sources
      .filter(({ path }) => !path.includes('/gen/'))
      .flatMap(({ text }) => text.match(/(?<=^(?:export )?(?:abstract )?(?:interface|type|class) )\w+/gm) ?? []);
    expect(names).to.have.length.greaterThan(500);
    expect(names.filter((name, at) => names.indexOf(name) !== at)).to.deep.equal([]);
  });

  it('has no index.ts', () => {
    const wrong = handMade.filter(({ path }) => path.endsWith('index.ts'));
    expect(wrong.map(({ path }) => path)).to.deep.equal([]);
  });
});

type Source = { readonly path: string; readonly text: string };

type Edge = { readonly from: string; readonly to: string };

/**
 * Removes imports that start or end a chain until none is left to remove: what remains lies on a circle, or between
 * two.
 */
function inCircles(edges: readonly Edge[]): readonly Edge[] {
  const importers = new Set(edges.map(({ from }) => from));
  const imported = new Set(edges.map(({ to }) => to));
  const inner = edges.filter(({ from, to }) => imported.has(from) && importers.has(to));
  return inner.length === edges.length ? edges : inCircles(inner);
}

function offences(sources: readonly Source[], isBound: (path: string) => boolean, rule: RegExp): string[] {
  return sources
    .filter(({ path }) => isBound(path))
    .flatMap(({ path, text }) =>
      text.split('\n').flatMap((line, index) => (rule.test(line) ? [`src/${path}:${index + 1}: ${line.trim()}`] : [])),
    );
}

/** Comments may speak of clocks. Lines stay where they are, so that an offence can be found. */
function withoutComments(text: string): string {
  return text
    .replace(/\/\*[\s\S]*?\*\//g, (comment) => comment.replace(/[^\n]/g, ''))
    .replace(/(^|[\s;{}(,])\/\/.*$/gm, '$1');
}
