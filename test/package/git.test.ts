import { existsSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, relative, sep } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect } from 'chai';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { packedPackage } from './installation.ts';
import { installInto, type Outcome, run, startCluster, strangerProject } from './project.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const PROGRAM = `
import { SeqClient } from 'seqsvr/client';
const client = await SeqClient.connect({ endpoints: [process.argv[2]] });
console.log(String(await client.next(42n)));
await client.close();
`;

/** What is committed, as a stranger clones it: changes that are not are not tested. */
describe('a fresh clone', function () {
  this.timeout(300_000);
  let clone: string;

  before(async function () {
    if (!existsSync(join(projectRoot, '.git'))) skip(this, 'this is not a Git clone');
    clone = temporaryFolder();
    // This is the default of Git for Windows.
    const flags = ['--quiet', '--config', 'core.autocrlf=true'];
    const { code, talk } = await run('git', ['clone', ...flags, projectRoot, clone], { folder: clone });
    expect(code, talk).to.equal(0);
  });

  it('has the line endings that scripts need on Linux', async () => {
    const { out } = await run('git', ['ls-files', '--eol'], { folder: clone });
    expect(out).to.include('w/lf').and.not.to.include('w/crlf');
  });

  it('npx seqctl suggests npm run build before the build, and works after it', async () => {
    // There npx remembers, at the first call, which programs the folder has.
    const env = { npm_config_cache: temporaryFolder() };
    const npx = (): Promise<Outcome> => run('npx', ['seqctl', '--version'], { folder: clone, env });
    const early = await npx();
    expect(early.code).to.equal(1);
    expect(early.talk).to.include(`seqctl: not built yet. Run 'npm run build' in ${clone}`);

    symlinkSync(join(projectRoot, 'node_modules'), join(clone, 'node_modules'));
    const built = await run('npm', ['run', 'build'], { folder: clone });
    expect(built.code, built.talk).to.equal(0);
    const late = await npx();
    expect(late.code, late.talk).to.equal(0);
    expect(late.out).to.match(/^\d+\.\d+\.\d+/);
  });

  it('serves keys and the console after npm start', async () => {
    const { httpAddress, consoleUrl } = await startCluster(clone, { stores: 1, allocs: 1 }, ['npm', 'start', '--']);
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"key":"order-2026"}' };
    expect(await (await fetch(`http://${httpAddress}/v1/keys:next`, request)).json()).to.include({ seq: '1' });
    expect(await (await fetch(consoleUrl)).text()).to.include('<title>');
  });

  it('installs from its Git URL with the same files as npm pack, and serves', async function () {
    const project = strangerProject('git', { type: 'module' });
    if (!(await installInto(project, [`git+${pathToFileURL(clone).href}`], { scripts: true })))
      skip(this, 'the npm registry is not reachable');
    const installed = join(project, 'node_modules', 'seqsvr');
    const files = readdirSync(installed, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile());
    const paths = files.map((entry) => relative(installed, join(entry.parentPath, entry.name)).replaceAll(sep, '/'));
    expect(paths.sort()).to.deep.equal([...(await packedPackage()).paths].sort());

    const { address } = await startCluster(project, { stores: 1, allocs: 1 });
    writeFileSync(join(project, 'program.js'), PROGRAM);
    const first = await run(process.execPath, ['program.js', address], { folder: project });
    expect(first.out, first.talk).to.equal('1\n');
    const second = await run('npx', ['seqctl', 'seq', 'next', '42', '-o', 'json', '--endpoints', address], {
      folder: project,
    });
    expect(JSON.parse(second.out).seq, second.talk).to.equal('2');
  });
});
