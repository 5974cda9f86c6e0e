import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { BootedSystemd } from './booted-systemd.js';
import { eventually } from '../harness/until.js';

export const UNTIL_LIMIT_MS = 60_000;

const SCP = `#!/bin/sh
# scp -r DIRECTORY HOST:
set -eu
[ "$1" = -r ] && [ "$3" = "\${3%:}:" ]
tar -cf - -C "$(dirname "$2")" "$(basename "$2")" | ssh -t "\${3%:}" tar -xf -
`;

/**
 * Empty machines and an operator's shell, on a network that reaches nothing else. `ssh` and `scp` are stand-ins
 * that enter the machines' namespaces. The machines have the manual's addresses, from 10.0.0.1, which exist only in
 * the site's own network namespaces.
 */
export class Site {
  readonly machines: BootedSystemd[] = [];
  /** The operator's home and working directory. */
  readonly home = mkdtempSync(join(tmpdir(), 'seqsvr-operator-'));
  /** The case of the ssh script for each running machine. */
  readonly #logins = new Map<number, string>();
  /** Holds the operator's network namespace until its stdin closes. */
  readonly #network = spawn('unshare', ['--net', 'sh', '-c', 'echo ready; exec cat'], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });

  /** The id of a process in the operator's network namespace. */
  get pid(): string {
    return String(this.#network.pid);
  }

  /** Boots the machines and connects them. */
  async connect(count = 3): Promise<void> {
    await once(this.#network.stdout, 'data');
    this.run('ip link add lan address 02:00:00:00:00:fe type bridge');
    this.run('ip addr add 10.0.0.254/24 dev lan; ip link set lan up');
    for (let number = 1; number <= count; number += 1) await this.boot(number);
  }

  /** Boots an empty machine at 10.0.0.NUMBER, where none may be running. */
  async boot(number: number): Promise<void> {
    const machine = new BootedSystemd();
    this.machines[number - 1] = machine;
    // Until the boot script has changed its root, a command would see this machine's files and its systemd.
    await eventually('the machine has booted', () =>
      execFileSync('grep', ['-qx', 'systemd', `/proc/${machine.pid}/comm`], { stdio: 'ignore' }),
    );
    await eventually('the system runs', () => machine.run('systemctl is-system-running'));
    const [host, port] = [`10.0.0.${number}`, `port${number}`];
    this.run(`ip link add ${port} type veth peer name eth0 netns ${machine.pid}; ip link set ${port} master lan up`);
    machine.run(`ip addr add ${host}/24 dev eth0; ip link set eth0 address 02:00:00:00:00:0${number} up`);
    this.#logins.set(number, `'-t ${host}') shift 2; exec nsenter ${machine.login.join(' ')} "$*" ;;`);
    this.#writeTools();
  }

  /** Cuts a machine off without closing its connections, and destroys it. */
  async lose(number: number): Promise<void> {
    this.run(`ip link del port${number}`);
    this.#logins.delete(number);
    this.#writeTools();
    await this.machines[number - 1]!.close();
  }

  #writeTools(): void {
    const logins = [...this.#logins.values()];
    mkdirSync(join(this.home, 'bin'), { recursive: true });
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
    const args = ['--target', this.pid, '--net', 'sh', '-ec', script];
    return execFileSync('nsenter', args, { cwd: this.home, env, encoding: 'utf8', stdio: 'pipe' }).trim();
  }

  async close(): Promise<void> {
    this.#network.stdin.end();
    await Promise.all(this.machines.map((machine) => machine.close()));
    rmSync(this.home, { recursive: true });
  }
}
