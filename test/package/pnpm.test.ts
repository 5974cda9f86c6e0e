import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { blocksOf } from '../harness/blocks.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { packedPackage } from './installation.ts';
import { installInto, run, startCluster, strangerProject } from './project.ts';

describe('the package under pnpm', function () {
  this.timeout(300_000);

  it("installs with the manual's setting, and serves", async function () {
    const tools = strangerProject('pnpm', { type: 'commonjs' });
    if (!(await installInto(tools, ['pnpm@12'], { scripts: false }))) skip(this, 'the npm registry is not reachable');
    const program = join(tools, 'node_modules', '.bin', 'pnpm');
    const folder = strangerProject('pnpm-user', { type: 'module' });
    const add = ['add', (await packedPackage()).file, '--store-dir', join(tools, 'store')];
    const refused = await run(program, add, { folder });
    expect(refused.out + refused.talk).to.include('ERR_PNPM_IGNORED_BUILDS');

    const page = readFileSync(join(projectRoot, 'docs/client-reference.md'), 'utf8');
    const setting = blocksOf(page).find(({ text }) => text.startsWith('allowBuilds'))!;
    writeFileSync(join(folder, 'pnpm-workspace.yaml'), setting.text);
    const { code, out, talk } = await run(program, add, { folder });
    expect(code, out + talk).to.equal(0);

    const { address } = await startCluster(folder, { stores: 1, allocs: 1 }, ['seqsvr', 'dev']);
    expectSeq((await run('seqctl', ['seq', 'next', '42', '--endpoints', address], { folder })).out.trim(), '1');
  });
});
