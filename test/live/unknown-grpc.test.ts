import { cpSync, globSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect } from 'chai';
import { GRPC_TESTED } from '../../src/rpc/server/grpc-internals.ts';
import { runProgram } from '../harness/cluster/cluster.ts';
import { copySources } from '../harness/copy-sources.ts';
import { projectRoot } from '../harness/project-root.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const UNKNOWN_VERSION = '1.99.0';
/** The private members of grpc-js that a server needs. */
const INTERNALS = /(?<!-)\b(?:http2Servers|onStreamOpened|incomingEncoding|decoder)\b/g;
const GRPC = join('node_modules', '@grpc', 'grpc-js');

describe('a server whose grpc-js has different internals', () => {
  let root: string;

  before(() => (root = copyWithUnknownGrpc()));

  for (const [command, argsOf] of Object.entries({
    serve: () => ['--data', join(root, 'data'), '--port', '0'],
    dev: () => ['--data', join(root, 'data')],
    start: () => ['--config', join(projectRoot, 'deploy', 'config', 'alloc.yaml')],
  })) {
    it(`refuses to run ${command}, and names both versions`, async () => {
      const { code, stderr } = await runProgram(join(root, 'src', 'cli', 'main.ts'), [command, ...argsOf()]);
      expect(code, stderr).to.equal(5);
      expect(stderr).to.include(`grpc-js ${UNKNOWN_VERSION} lacks`).and.to.include(GRPC_TESTED);
    });
  }
});

/** Returns a copy of the project whose grpc-js works like the installed one, but has renamed its private members. */
function copyWithUnknownGrpc(): string {
  const root = temporaryFolder();
  copySources(root);
  for (const own of [dirname(GRPC), GRPC]) {
    mkdirSync(join(root, dirname(own)));
    const others = readdirSync(join(projectRoot, dirname(own))).map((name) => join(dirname(own), name));
    for (const path of others.filter((other) => other !== own))
      symlinkSync(join(projectRoot, path), join(root, path), 'junction');
  }
  cpSync(join(projectRoot, GRPC), join(root, GRPC), { recursive: true });
  const edit = (file: string, from: RegExp, to: string) =>
    writeFileSync(file, readFileSync(file, 'utf8').replace(from, to));
  edit(join(root, GRPC, 'package.json'), /"version": ".*?"/, `"version": "${UNKNOWN_VERSION}"`);
  for (const file of globSync(join(root, GRPC, 'build', 'src', '**', '*.js'))) edit(file, INTERNALS, '$&Elsewhere');
  return root;
}
