import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'chai';
import { projectRoot } from '../../project-root.js';

const HEAVY_PACKAGES = ['@grpc/grpc-js', 'zod', 'yaml', 'classic-level', 'pino', 'prom-client', '@peculiar/x509', 'ioredis', 'modern-tar'];

describe('modules that a command line loads', function () {
  this.timeout(60_000);
  const rows = [
    { line: '--help', code: 0, nouns: [], packages: [] },
    { line: 'version', code: 0, nouns: ['version'], packages: [] },
    { line: 'version -o yaml', code: 0, nouns: ['version'], packages: ['yaml'] },
    // The node must not be loaded with the command, because the heap is set up in between.
    { line: 'start --help', code: 0, nouns: ['start'], packages: [] },
    { line: '__complete mem', code: 0, nouns: ['completion'], packages: [] },
    { line: 'seq next not-a-uid', code: 2, nouns: ['seq'], packages: ['@grpc/grpc-js'] },
    { line: '--context dev route show --help', code: 0, nouns: ['route'], packages: ['@grpc/grpc-js'] },
  ];
  for (const { line, ...expected } of rows) {
    it(`'${line}' loads ${[...expected.nouns, ...expected.packages].join(' and ') || 'no command and no heavy package'}`, () => {
      expect(loadedBy(line)).to.deep.equal(expected);
    });
  }
});

/** V8's coverage report lists every script of the process, whether it was imported or required. */
function loadedBy(line: string) {
  const folder = mkdtempSync(join(tmpdir(), 'seqsvr-loading-'));
  try {
    const env = { NODE_V8_COVERAGE: folder, XDG_CONFIG_HOME: folder };
    const { status } = spawnSync(process.execPath, [join(projectRoot, 'dist/src/cli/main.js'), ...line.split(' ')], { env });
    const { result } = JSON.parse(readFileSync(join(folder, readdirSync(folder)[0]!), 'utf8')) as { result: { url: string }[] };
    return {
      code: status,
      nouns: result.flatMap(({ url }) => /\/cli\/commands\/(.+)\.js$/.exec(url)?.[1] ?? []),
      packages: HEAVY_PACKAGES.filter((name) => result.some(({ url }) => url.includes(`/node_modules/${name}/`))),
    };
  } finally {
    rmSync(folder, { recursive: true });
  }
}
