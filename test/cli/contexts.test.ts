import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { PROGRAM } from '../harness/cluster/node-process.js';
import { freeServePort } from '../harness/cluster/served-node.js';
import { projectRoot } from '../harness/project-root.js';
import { makeScratch } from '../harness/scratch.js';

describe('an operator who follows the manual for a second cluster', function () {
  this.timeout(60_000);
  let scratch: ReturnType<typeof makeScratch>;
  /** Nothing listens there, so each error names the address that was asked. */
  let staging: string;
  let prod: string;

  function stderrOf(line: string, more = {}): string {
    const env = { ...process.env, XDG_CONFIG_HOME: scratch.folder, ...more };
    return spawnSync(process.execPath, [PROGRAM, ...line.split(' ')], { cwd: scratch.folder, env, encoding: 'utf8' })
      .stderr;
  }

  before(async () => {
    scratch = makeScratch('contexts');
    [staging, prod] = [`127.0.0.1:${await freeServePort()}`, `127.0.0.1:${await freeServePort()}`];
    stderrOf(`init --out staging --save-context staging --hosts ${staging}`);
    expect(stderrOf('cluster status'), 'a single context is not named').to.not.include('context');
    stderrOf(`init --out prod --save-context prod --hosts ${prod}`);
    const page = readFileSync(join(projectRoot, 'docs/operations/three-machines.md'), 'utf8');
    stderrOf(/^seqctl (config use-context .+)/m.exec(page)![1]!);
  });
  after(() => scratch.dispose());

  for (const line of [
    'cluster can-stop store-1',
    'snapshot save a.snap',
    'arbiter pause --yes',
    'seq advance 1 --to 2',
  ])
    it(`reaches it with ${line}, which names the context once`, () => {
      const stderr = stderrOf(line);
      expect(stderr.match(/^using .*/gm)).to.deep.equal(['using context prod']);
      expect(stderr).to.include(prod);
    });

  it('is told if a variable overrides the context', () => {
    for (const line of ['cluster status', 'seq next 1 --context prod'])
      expect(stderrOf(line, { SEQSVR_ENDPOINTS: staging })).to.include('which overrides context prod');
  });

  it('gets no extra line with --endpoints, --quiet or seq next', () => {
    for (const line of [`cluster status --endpoints ${staging}`, 'cluster status --quiet', 'seq next 1'])
      expect(stderrOf(line)).to.not.include('using');
  });
});
