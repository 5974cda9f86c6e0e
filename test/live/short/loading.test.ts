import { join } from 'node:path';
import { expect } from 'chai';
import { runListingScripts } from '../../harness/processes/loaded-scripts.ts';
import { projectRoot } from '../../harness/project-root.ts';

const HEAVY_PACKAGES = [
  '@grpc/grpc-js',
  'zod',
  'yaml',
  'classic-level',
  'pino',
  'prom-client',
  '@peculiar/x509',
  'ioredis',
  'modern-tar',
];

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
    it(`'${line}' loads ${[...expected.nouns, ...expected.packages].join(' and ') || 'nothing'}`, async () => {
      expect(await loadedBy(line)).to.deep.equal(expected);
    });
  }
});

async function loadedBy(line: string) {
  const { code, scripts } = await runListingScripts(join(projectRoot, 'src/cli/main.ts'), line);
  return {
    code,
    nouns: scripts.flatMap((url) => /\/cli\/([^/]+)\/command\.ts$/.exec(url)?.[1] ?? []),
    packages: HEAVY_PACKAGES.filter((name) => scripts.some((url) => url.includes(`/node_modules/${name}/`))),
  };
}
