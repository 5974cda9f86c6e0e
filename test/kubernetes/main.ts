import { spawn, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { messageOf } from '../../src/base/errors.ts';
import { passedCasesOf } from '../harness/passed-cases.ts';
import { PREVIOUS_RELEASE, releasedProgram, sourceOf } from '../harness/releases/released.ts';
import { hasTool } from '../harness/processes/tools.ts';
import { projectRoot } from '../harness/project-root.ts';
import { parseShard } from '../harness/shard.ts';
import { exitCodeOf } from './cluster/container.ts';
import { LOGS_VARIABLE, SHARD_VARIABLE, SHORT_VARIABLE } from './settings.ts';
// The suite's namespace has no loopback address at first, so it takes the measurement from here.
import '../harness/slowdown.ts';
import '../harness/built-package.ts';

const USAGE = `node test/kubernetes/main.ts [--only TEXT | --short] [--shard K/N] [--progress FILE] [--keep-logs]

Runs the procedures of the Kubernetes pages under load, on a real control plane whose pods are local processes.
  --only       the cases whose names contain this text; may be repeated. Default: all
  --short      only the installation, and a bad config with its rollback
  --shard      every Nth case, from the Kth on
  --progress   records the passed cases in FILE, and leaves out those that it has
  --keep-logs  keep the logs after a success too
  --help       this`;

const KUBERNETES_TOOLS = [
  'etcd',
  'kube-apiserver',
  'kube-controller-manager',
  'kube-scheduler',
  'kube-proxy',
  'kubectl',
  'helm',
];
const TOOLS = [...KUBERNETES_TOOLS, 'ip', 'nft', 'unshare', 'nsenter', 'setpriv', 'chroot', 'openssl'];
/** The suite sees no network but its own, and its processes and mounts end with it. */
const ISOLATION = ['--net', '--mount', '--pid', '--mount-proc', '--kill-child'];
const SHORT_CASES = ['installs', 'bad config at the first'];

/** Returns the exit code. */
async function main(args: readonly string[]): Promise<number> {
  const flag = { type: 'boolean', default: false } as const;
  const { values } = parseArgs({
    args: [...args],
    options: {
      only: { type: 'string', multiple: true },
      progress: { type: 'string' },
      shard: { type: 'string' },
      short: flag,
      'keep-logs': flag,
      help: flag,
    },
  });
  if (values.help) {
    console.log(USAGE);
    return 0;
  }
  if (values.short && values.only !== undefined) throw new Error('give either --short or --only');
  parseShard(values.shard);
  const missing = whatIsMissing();
  if (missing !== undefined) {
    console.log(`skipped: the Kubernetes suite needs ${missing}`);
    return 0;
  }
  // The build needs a registry, which the suite cannot reach.
  if (!values.short) await releasedProgram(sourceOf(PREVIOUS_RELEASE));

  const logs = mkdtempSync(join(tmpdir(), 'seqsvr-kubernetes-'));
  const texts = values.short ? SHORT_CASES : values.only;
  const earlier = passedCasesOf(values.progress);
  const selection = `^(?!(?:${anyOf(earlier)})$).*(?:${anyOf(texts ?? [])})`;
  const flags = ['--reporter', './test/harness/table-reporter.ts', '--exit', '--grep', selection];
  if (earlier.length === 0) flags.push('--fail-zero');
  const mocha = [
    process.execPath,
    '--enable-source-maps',
    'node_modules/mocha/bin/mocha.js',
    'test/kubernetes/*.kube.ts',
    '--require',
    './test/kubernetes/shard-hook.ts',
    ...flags,
  ];
  const env = {
    ...process.env,
    [LOGS_VARIABLE]: logs,
    [SHORT_VARIABLE]: `${values.short}`,
    [SHARD_VARIABLE]: values.shard,
    SEQSVR_TEST_PROGRESS: values.progress,
  };
  const child = spawn('setpriv', ['--pdeathsig', 'KILL', 'unshare', ...ISOLATION, ...mocha], {
    cwd: projectRoot,
    stdio: 'inherit',
    env,
  });
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => child.kill('SIGKILL'));
  const code = await exitCodeOf(child);
  if (code === 0 && !values['keep-logs']) rmSync(logs, { recursive: true });
  else console.error(`The logs are in ${logs}`);
  return code;
}

/** Returns a regular expression that matches any of the texts. */
function anyOf(texts: readonly string[]): string {
  return texts.map((text) => text.replaceAll(/[^\w ]/g, String.raw`\$&`)).join('|');
}

function whatIsMissing(): string | undefined {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) return 'root on Linux';
  const absent = TOOLS.filter((tool) => !hasTool(tool));
  if (absent.length > 0) return `${absent.join(', ')} on the PATH (see docs/operations/kubernetes.md)`;
  const nat =
    'add table ip t; add chain ip t c { type nat hook prerouting priority 0; ' +
    '}; add rule ip t c ct state new dnat to 10.0.0.1';
  const trial = spawnSync('unshare', [...ISOLATION, 'nft', nat], { encoding: 'utf8' });
  return trial.status === 0
    ? undefined
    : `the right to create namespaces, and a kernel with NAT: ${trial.stderr.trim()}`;
}

main(process.argv.slice(2)).then(
  (code) => process.exit(code),
  (error: unknown) => {
    console.error(`${messageOf(error)}\n\n${USAGE}`);
    process.exit(2);
  },
);
