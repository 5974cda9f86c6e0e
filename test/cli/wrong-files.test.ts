import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, symlinkSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { expect } from 'chai';
import { MemorySeqServer } from '../../src/client/testing.ts';
import { projectRoot } from '../harness/project-root.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const CHILD = join(projectRoot, 'test', 'cli', 'wrong-files-child.ts');
const LOG_LINE = '{"level":30,"time":1,"msg":"served a request \u001b[2J\u009b2J"}\n';

type Files = Readonly<Record<string, (path: string) => void>>;

/** Files that no command wants. Some are just below a limit, where a parser needs the most memory. */
const FILES: Files = {
  'a log of 1 MB': (path) => writeFileSync(path, LOG_LINE.repeat(18_000)),
  'one line of 300 MB': (path) => (writeFileSync(path, 'x'), truncateSync(path, 300_000_000)),
  'half a million short lines': (path) => writeFileSync(path, 'y\n'.repeat(500_000)),
  'settings with control characters': (path) => writeFileSync(path, 'role: alloc\n"\\e[2J\\x9b\\r": 1\n'),
};

/** The worst that the YAML parser is given: it keeps an object for every comment and every error. */
const YAML_FILES: Files = {
  'half a million comments': (path) => writeFileSync(path, `${'#\n'.repeat(500_000)}]\n`),
  'a million brackets after the key of contexts': (path) => writeFileSync(path, `contexts: ${'['.repeat(1_000_000)}`),
  '32,000 opening brackets': (path) => writeFileSync(path, `contexts: ${'['.repeat(32_000)}`),
  '32,000 brackets': (path) => writeFileSync(path, `${']'.repeat(32_000)}\n`),
  '16,000 brackets': (path) => writeFileSync(path, `${']'.repeat(16_000)}\n`),
};

/** A command for each way in which files are read. */
const COMMANDS = [
  'start --config wrong',
  'config check wrong',
  'config show wrong',
  'config join wrong',
  'store recover --force-new-cluster --config wrong --dry-run',
  'snapshot status wrong',
  'cert inspect wrong',
  'cert create-client --name app --role client --ca-cert wrong --ca-key wrong --out out',
  'seq next 1 --ca wrong',
  'seq next 1 --ca ca/ca.crt --token-file wrong',
  'verify --history wrong',
  'import --from csv --file wrong --dry-run',
  'import --from csv --keys --file wrong --dry-run',
  'import --from redis --redis SERVER --redis-ca wrong --redis-cert wrong --dry-run',
  'dev --data data',
];

describe('an invalid input file, with a heap of 128 MB', function () {
  this.timeout(120_000);
  let server: MemorySeqServer;
  let folder: string;

  before(async () => {
    server = await MemorySeqServer.start();
    folder = temporaryFolder();
    for (const name of ['data', 'seqsvr']) mkdirSync(join(folder, name));
    symlinkSync(join(folder, 'wrong'), join(folder, 'data', 'cluster.json'));
    symlinkSync(join(folder, 'wrong'), join(folder, 'seqsvr', 'config.yaml'));
    await run(['cert create-ca --out ca'], join(folder, 'none'));
  });

  after(async () => {
    await server.close();
  });

  for (const [name, write] of Object.entries({ ...FILES, ...YAML_FILES })) {
    it(`is rejected with exit code 2 and no control character on stderr: ${name}`, async () => {
      write(join(folder, 'wrong'));
      const lines = (name in FILES ? COMMANDS : ['config check wrong']).map((line) =>
        line.replace('SERVER', server.address),
      );
      const [files, contexts] = [await run(lines, join(folder, 'none')), await run(['seq next 1'], folder)];
      const expected = [...lines, 'seq next 1'].map((line) => `2 ${line}\n`).join('');
      expect(files.stdout + contexts.stdout, (files.stderr + contexts.stderr).slice(0, 4_000)).to.equal(expected);
      expect(/(?!\n)\p{Cc}/u.exec(files.stderr + contexts.stderr)?.[0]).to.equal(undefined);
    });
  }

  async function run(lines: readonly string[], configHome: string) {
    const env = { XDG_CONFIG_HOME: configHome, SEQSVR_ENDPOINTS: server.address };
    const child = spawn(process.execPath, ['--max-old-space-size=128', CHILD, ...lines], { cwd: folder, env });
    const [stdout, stderr] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]);
    return { stdout, stderr };
  }
});
