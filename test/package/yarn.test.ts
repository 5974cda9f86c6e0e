import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { startDevCluster } from '../harness/cluster/dev-cluster.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { skip } from '../harness/skip.ts';
import { packedPackage } from './installation.ts';
import { atEnd, environment, installInto, run, strangerProject } from './project.ts';

describe("the package under Yarn 4 with Plug'n'Play", function () {
  this.timeout(300_000);

  it('serves, and saves a snapshot', async function () {
    const tools = strangerProject('yarn', { type: 'commonjs' });
    if (!(await installInto(tools, ['@yarnpkg/cli-dist@4'], { scripts: false })))
      skip(this, 'the npm registry is not reachable');
    const program = join(tools, 'node_modules', '.bin', 'yarn');
    const folder = strangerProject('pnp', { type: 'module' });
    const env = {
      ...environment(folder),
      YARN_ENABLE_TELEMETRY: '0',
      YARN_GLOBAL_FOLDER: join(tools, 'global'),
      YARN_NPM_REGISTRY_SERVER: (await run('npm', ['config', 'get', 'registry'], { folder })).out.trim(),
    };
    const yarn = async (...args: string[]): Promise<string> => {
      const { code, out, talk } = await run(program, args, { folder, env });
      expect(code, out + talk).to.equal(0);
      return out.trim();
    };
    writeFileSync(join(folder, 'yarn.lock'), '');
    await yarn('add', `seqsvr@file:${(await packedPackage()).file}`);
    expect(existsSync(join(folder, '.pnp.cjs'))).to.equal(true);

    const launcher = { command: [program, 'seqsvr', 'dev'], cwd: folder, env } as const;
    const cluster = await startDevCluster({ launcher, folder: 'data', flags: ['--stores', '1', '--allocs', '1'] });
    atEnd(() => cluster.stop());
    expectSeq(await yarn('seqctl', 'seq', 'next', '42', '--endpoints', cluster.address), '1');
    await yarn('seqctl', 'snapshot', 'save', 'seq.snap', '--endpoints', cluster.address);
    await yarn('seqctl', 'snapshot', 'verify', 'seq.snap');
  });
});
