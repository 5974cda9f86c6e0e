import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { BootedSystemd } from './booted-systemd.js';
import { eventually } from '../harness/until.js';

export const UNTIL_LIMIT_MS = 60_000;
/** The addresses of the manual. They exist only in the site's own network namespaces. */
const HOSTS = ['10.0.0.1', '10.0.0.2', '10.0.0.3'] as const;

const SCP = `#!/bin/sh
# scp -r DIRECTORY HOST:
set -eu
[ "$1" = -r ] && [ "$3" = "\${3%:}:" ]
tar -cf - -C "$(dirname "$2")" "$(basename "$2")" | ssh -t "\${3%:}" tar -xf -
`;

/**
 * Three empty machines and an operator's shell, on a network that reaches nothing else. `ssh` and `scp` are stand-ins
 * that enter the machines' namespaces.
 */
export class Site {
  readonly machines = [new BootedSystemd(), new BootedSystemd(), new BootedSystemd()] as const;
  /** The operator's home and working directory. */
  readonly home = mkdtempSync(join(tmpdir(), 'seqsvr-operator-'));
  /** Holds the operator's network namespace until its stdin closes. */
  readonly #network = spawn('unshare', ['--net', 'sh', '-c', 'echo ready; exec cat'], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });

  /** Waits for the machines to boot, and connects them. */
  async connect(): Promise<void> {
    await once(this.#network.stdout, 'data');
    this.run('ip link add lan type bridge; ip addr add 10.0.0.254/24 dev lan; ip link set lan up');
    for (const [at, machine] of this.machines.entries()) {
      // Until the boot script has changed its root, a command would see this machine's files and its systemd.
      await eventually('the machine has booted', () =>
        execFileSync('grep', ['-qx', 'systemd', `/proc/${machine.pid}/comm`], { stdio: 'ignore' }),
      );
      await eventually('the system runs', () => machine.run('systemctl is-system-running'));
      this.run(
        `ip link add port${at} type veth peer name eth0 netns ${machine.pid}; ip link set port${at} master lan up`,
      );
      machine.run(`ip addr add ${HOSTS[at]}/24 dev eth0; ip link set eth0 up`);
    }
    const logins = this.machines.map(
      (machine, at) => `'-t ${HOSTS[at]}') shift 2; exec nsenter ${machine.login.join(' ')} "$*" ;;`,
    );
    mkdirSync(join(this.home, 'bin'));
    writeFileSync(join(this.home, 'bin', 'ssh'), `#!/bin/sh\ncase "$1 $2" in\n${logins.join('\n')}\nesac\nexit 255\n`, {
      mode: 0o755,
    });
    writeFileSync(join(this.home, 'bin', 'scp'), SCP, { mode: 0o755 });
  }

  /** Runs a script as the operator and returns what it printed. Throws at the first command that fails. */
  run(script: string): string {
    const env = {
      HOME: this.home,
      PATH: `${this.home}/bin:${dirname(process.execPath)}:/usr/bin:/bin:/usr/sbin:/sbin`,
    };
    const args = ['--target', String(this.#network.pid), '--net', 'sh', '-ec', script];
    return execFileSync('nsenter', args, { cwd: this.home, env, encoding: 'utf8', stdio: 'pipe' }).trim();
  }

  async close(): Promise<void> {
    this.#network.stdin.end();
    await Promise.all(this.machines.map((machine) => machine.close()));
    rmSync(this.home, { recursive: true });
  }
}
