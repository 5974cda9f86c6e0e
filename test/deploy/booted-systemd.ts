import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { projectRoot } from '../harness/project-root.js';
import { hasTool } from '../harness/processes/tools.js';

const SPACES = ['--mount', '--net', '--uts', '--ipc', '--pid'];
const TOOLS = ['unshare', 'nsenter', 'mount', 'ip', 'systemctl', 'systemd-sysusers'];
/** A container may have root and no right to any of this. */
const TRY =
  'mkdir "$1/memory" "$1/groups"; mount -t tmpfs tmpfs "$1/memory"; ' +
  'mount -t cgroup2 cgroup2 "$1/groups"; mkdir "$1/groups/$2"; rmdir "$1/groups/$2"';
const REMOVE =
  'mkdir -p "$1/groups"; mount -t cgroup2 cgroup2 "$1/groups"; find "$1/groups/$2" -depth -type d -exec rmdir {} +';

/** What is missing to boot a systemd on this machine; undefined: nothing. */
export function missingForSystemd(): string | undefined {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) return 'root on Linux';
  const missing = TOOLS.find((tool) => !hasTool(tool));
  if (missing !== undefined) return missing;
  const work = mkdtempSync(join(tmpdir(), 'seqsvr-try-'));
  try {
    return inSpaces(TRY, work).status === 0 ? undefined : 'the right to mount';
  } finally {
    rmSync(work, { recursive: true });
  }
}

function inSpaces(script: string, work: string): { readonly status: number | null } {
  return spawnSync('unshare', ['--mount', 'sh', '-ec', script, 'sh', work, basename(work)]);
}

/** An empty machine: it has this one's programs, a running systemd, and no network (boot-systemd.sh). */
export class BootedSystemd {
  readonly #work = mkdtempSync(join(tmpdir(), 'seqsvr-systemd-'));
  readonly #child: ChildProcess;
  #said = '';

  constructor() {
    mkdirSync(join(this.#work, 'memory'));
    const boot = [join(projectRoot, 'test/deploy/boot-systemd.sh'), process.execPath, this.#work];
    this.#child = spawn('unshare', [...SPACES, '--fork', '--kill-child', 'sh', ...boot], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    for (const stream of [this.#child.stdout, this.#child.stderr])
      stream?.on('data', (chunk: Buffer) => (this.#said += chunk.toString()));
  }

  /** The id of its first process, as this machine sees it. */
  get pid(): string {
    if (this.#child.exitCode !== null) throw new Error(`the machine is down: ${this.#said}`);
    const parent = this.#child.pid;
    return readFileSync(`/proc/${parent}/task/${parent}/children`, 'utf8').trim();
  }

  /** The arguments of nsenter that run the script after them in a fresh home directory there, as ssh would. */
  get login(): string[] {
    const environment = ['HOME=/home/operator', 'PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin'];
    return [
      '--target',
      this.pid,
      ...SPACES,
      '--root',
      '--wd',
      'env',
      '-i',
      '-C',
      '/home/operator',
      ...environment,
      'sh',
      '-ec',
    ];
  }

  /** Runs a script there and returns what it printed. Throws, with its stderr, for an exit code that is not 0. */
  run(script: string): string {
    return execFileSync('nsenter', [...this.login, script], { encoding: 'utf8', stdio: 'pipe' }).trim();
  }

  /** One property of a unit, as `systemctl show` names them. */
  show(unit: string, property: string): string {
    return this.run(`systemctl show --value --property ${property} ${unit}`);
  }

  async close(): Promise<void> {
    if (this.#child.exitCode === null && this.#child.signalCode === null) {
      // The machine's first process dies with it, and with that one all others.
      this.#child.kill('SIGKILL');
      await once(this.#child, 'exit');
    }
    inSpaces(REMOVE, this.#work);
    rmSync(this.#work, { recursive: true, maxRetries: 5 });
  }
}
