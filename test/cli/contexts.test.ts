import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { projectRoot } from '../harness/project-root.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

describe('an operator who follows the manual for a second cluster', function () {
  this.timeout(60_000);
  let scratch: string;
  /** Nothing listens there, so each error names the address that was asked. */
  let staging: string;
  let prod: string;

  function stderrOf(line: string, more = {}): string {
    const env = { ...process.env, XDG_CONFIG_HOME: scratch, ...more };
    return spawnSync(process.execPath, [PROGRAM, ...line.split(' ')], { cwd: scratch, env, encoding: 'utf8' }).stderr;
  }

  before(async () => {
    scratch = temporaryFolder({ isInProject: true });
    [staging, prod] = [`127.0.0.1:${await freeServePort()}`, `127.0.0.1:${await freeServePort()}`];
    stderrOf(`init --out staging --save-context staging --hosts ${staging}`);
    expect(stderrOf('cluster status'), 'a single context is not named').to.not.include('context');
    stderrOf(`init --out prod --save-context prod --hosts ${prod}`);
    const page = readFileSync(join(projectRoot, 'docs/operations/three-machines.md'), 'utf8');
    stderrOf(/^seqctl (config use-context .+)/m.exec(page)![1]!);
  });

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

describe('a named context that SEQSVR_ENDPOINTS overrides', function () {
  this.timeout(120_000);
  let scratch: string;
  const nodes: ServedNode[] = [];
  const ports = { prod: 0, staging: 0 };

  function seqctl(line: string, port = ports.prod, more = {}) {
    const env = { ...process.env, XDG_CONFIG_HOME: scratch, SEQSVR_ENDPOINTS: `127.0.0.1:${port}`, ...more };
    return spawnSync(process.execPath, [PROGRAM, ...line.split(' ')], { env, encoding: 'utf8' });
  }

  before(async () => {
    scratch = temporaryFolder({ isInProject: true });
    for (const name of ['prod', 'staging'] as const) {
      ports[name] = await freeServePort();
      nodes.push(new ServedNode(['serve', '--data', join(scratch, name), '--port', `${ports[name]}`]));
      await nodes.at(-1)!.logged('processReady');
    }
    seqctl(`config set-context staging --timeout 9s --endpoints 127.0.0.1:${ports.staging}`);
  });
  after(async () => {
    await Promise.all(nodes.map((node) => node.stop('SIGKILL')));
  });

  it('prevents changes to another cluster', () => {
    for (const line of ['seq advance 1 --to 500', 'seq next 1', 'arbiter pause --yes', 'cluster level hold']) {
      const { status, stderr } = seqctl(`${line} --context staging`);
      expect([status, stderr.includes('unset SEQSVR_ENDPOINTS')], stderr).to.deep.equal([5, true]);
    }
    expect(seqctl('seq next 1', ports.prod, { SEQSVR_CONTEXT: 'staging' }).status).to.equal(5);
    expect(seqctl('seq next 1').stdout).to.equal('1\n');
  });

  it('allows reads, and names every variable that overrides it', () => {
    const { status, stderr } = seqctl('cluster level --context staging', ports.prod, { SEQSVR_TIMEOUT: '8s' });
    expect(stderr).to.match(/SEQSVR_ENDPOINTS=.*SEQSVR_TIMEOUT=8s, which overrides context staging/);
    expect(status).to.equal(0);
  });

  it('allows changes through another address of its cluster', () => {
    expect(seqctl('seq next 1 --context staging', ports.staging + SERVE_OFFSETS.store).stdout).to.equal('1\n');
  });

  it('prevents changes while its cluster is down', async () => {
    await nodes[1]!.stop('SIGKILL');
    expect(seqctl('seq next 1 --context staging').status).to.equal(5);
    expect(seqctl('cluster status', ports.staging).stderr)
      .to.include('is the cluster running?')
      .and.not.include('cluster status');
  });
});
