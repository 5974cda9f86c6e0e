import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { run } from '../harness/processes/run.ts';
import { need } from '../harness/processes/tools.ts';
import { skip } from '../harness/skip.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** A live cluster, and the units that depend on addresses, temporary paths or /proc. */
const FILES = [
  'live/e2e',
  'unit/alloc/handoff/counters-file',
  'unit/cli/dev/pid-file',
  'unit/rpc/server/listener',
  'unit/store/peer/corruption',
  'unit/store/storage/open',
];
const ONE_ADDRESS = 'ip link set lo up; ip -4 addr flush dev lo; ip addr add 127.0.0.1/32 dev lo; exec "$@"';

describe('Linux that imitates macOS', function () {
  this.timeout(600_000);

  it('passes tests with one loopback address, without /proc, and with a link in the temporary path', async function () {
    if (process.platform !== 'linux' || process.getuid?.() !== 0) skip(this, 'namespaces need root on Linux');
    for (const tool of ['ip', 'unshare']) need(this, tool);
    const folder = temporaryFolder();
    mkdirSync(join(folder, 'private'));
    symlinkSync('private', join(folder, 'folders'));
    const preload = new URL('as-macos.ts', import.meta.url);
    const env = { TMPDIR: join(folder, 'folders/'), NODE_OPTIONS: `--import=${preload.href}` };
    const mocha = ['node_modules/mocha/bin/mocha.js', '--reporter', './test/harness/reporter.ts'];
    const files = FILES.map((name) => `test/${name}.test.ts`);
    await run(['unshare', '--net', 'sh', '-ec', ONE_ADDRESS, 'sh', process.execPath, ...mocha, ...files], { env });
  });
});
