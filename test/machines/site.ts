import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { eventually } from '../harness/until.ts';
import { DEBIAN_ROOT } from './debian-root.ts';
import { COMMAND_OPTIONS } from './guest.ts';
import { Machine } from './machine.ts';

export const UNTIL_LIMIT_MS = 60_000;

/** The default key exchange takes a tenth of a second of CPU for each command. */
const SSH_OPTIONS = [
  'User=ops',
  'BatchMode=yes',
  'ConnectTimeout=20',
  'IdentitiesOnly=yes',
  'KexAlgorithms=curve25519-sha256',
  'LogLevel=ERROR',
  'StrictHostKeyChecking=no',
  'UserKnownHostsFile=/dev/null',
];

/**
 * Empty machines and an operator's shell, on a network that reaches nothing else. The machines have the manual's
 * addresses, from 10.0.0.1, which exist only in the site's own network namespaces.
 */
export class Site {
  /** The running machines, by the last number of their address. */
  readonly machines = new Map<number, Machine>();
  /** The operator's home and working directory. */
  readonly home = mkdtempSync(join(tmpdir(), 'seqsvr-operator-'));
  /** Holds the operator's network namespace until its stdin closes. */
  readonly #network = spawn('unshare', ['--net', 'sh', '-c', 'echo ready; exec cat'], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });

  /** The id of a process in the operator's network namespace. */
  get pid(): string {
    return String(this.#network.pid);
  }

  /** Creates the network, and boots `count` machines. */
  async connect(count: number): Promise<void> {
    await once(this.#network.stdout, 'data');
    this.run(`ip link set lo up; ip link add lan address 02:00:00:00:00:fe type bridge
      ip addr add 10.0.0.254/24 dev lan; ip link set lan up; ssh-keygen -t ed25519 -N '' -f ssh-key`);
    // OpenSSH ignores HOME when it looks for its settings.
    writeFileSync(join(this.home, 'ssh-config'), [...SSH_OPTIONS, `IdentityFile=${this.home}/ssh-key`].join('\n'));
    mkdirSync(join(this.home, 'bin'));
    for (const tool of ['ssh', 'scp']) {
      const script = `#!/bin/sh\nexec /usr/bin/${tool} -F "$HOME/ssh-config" "$@"\n`;
      writeFileSync(join(this.home, 'bin', tool), script, { mode: 0o755 });
    }
    for (let number = 1; number <= count; number += 1) await this.boot(number);
  }

  /** Boots an empty machine at 10.0.0.NUMBER, where none may be running. */
  async boot(number: number): Promise<void> {
    const command = ['boot.sh', DEBIAN_ROOT, String(number), join(this.home, 'ssh-key.pub')] as const;
    const machine = new Machine({ networkPid: this.pid, command, killSignal: 'SIGTERM' });
    this.machines.set(number, machine);
    await eventually('sshd runs', () => machine.run('systemctl is-active ssh'));
    await eventually('the machine is reachable', () => this.runOn(number, 'true'));
  }

  /** Cuts a machine off without closing its connections, and destroys it. */
  async lose(number: number): Promise<void> {
    this.run(`ip link del vb-machine${number}`);
    await this.machines.get(number)!.close();
    this.machines.delete(number);
  }

  /** Runs a script as the operator and returns what it printed. Throws at the first command that fails. */
  run(script: string): string {
    const env = {
      HOME: this.home,
      PATH: `${this.home}/bin:${dirname(process.execPath)}:/usr/bin:/bin:/usr/sbin:/sbin`,
    };
    const args = ['--target', this.pid, '--net', 'sh', '-ec', `umask 077; ${script}`];
    return execFileSync('nsenter', args, { ...COMMAND_OPTIONS, cwd: this.home, env }).trim();
  }

  /** Like `run`, but logged in to a machine, where the operator is an ordinary user with sudo. */
  runOn(number: number, script: string): string {
    return this.run(`ssh 10.0.0.${number} 'set -e; ${script.replaceAll("'", "'\\''")}'`);
  }

  async close(): Promise<void> {
    this.#network.stdin.end();
    await Promise.all([...this.machines.values()].map((machine) => machine.close()));
    rmSync(this.home, { recursive: true });
  }
}
