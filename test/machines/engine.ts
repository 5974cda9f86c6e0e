import { type ChildProcessWithoutNullStreams, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { SH } from '../../src/cli/print/shell.ts';
import { until } from '../harness/until.ts';
import { makeOnce } from './debian-root.ts';

export const STEP_LIMIT_MS = 900_000;
const EXIT_LINE = /\[exit (\d+)\]\n$/;
/** With `-icount`, the guest's clock counts instructions, so the slow emulation causes no timeouts in it. */
const HARDWARE = '-nodefaults -nic none -display none -serial stdio -no-reboot -m 4G -cpu Nehalem -icount shift=0';
const KERNEL_FLAGS = 'root=/dev/vda rw quiet panic=-1 mitigations=off apparmor=0 init_on_alloc=0 norandmaps';

/** An emulated machine with Docker and no network card. Its serial port leads to a root shell. */
export class Engine {
  readonly #args: readonly string[];
  #qemu: ChildProcessWithoutNullStreams | undefined;
  #closed: Promise<unknown> | undefined;
  #output = '';
  /** The guest's time for its next boot. By default, that takes the time of the host. */
  #bootTime = 'utc';

  /** Creates `disk` as a copy of `from`, or of an unused system. The `archives` become drives, from /dev/vdb on. */
  constructor({ disk, from, archives }: { disk: string; from?: string; archives: readonly string[] }) {
    const system = systemFolder();
    const source = from === undefined ? ['-F', 'raw', '-b', join(system, 'disk')] : ['-F', 'qcow2', '-b', from];
    execFileSync('qemu-img', ['create', '-f', 'qcow2', ...source, disk]);
    const drives = [disk, ...archives.map((file) => `${file},format=raw,readonly=on`)];
    const boot = ['-kernel', join(system, 'kernel'), '-initrd', join(system, 'initrd'), '-append', KERNEL_FLAGS];
    this.#args = [...HARDWARE.split(' '), ...boot, ...drives.flatMap((file) => ['-drive', `if=virtio,file=${file}`])];
  }

  async boot(): Promise<void> {
    this.#output = '';
    const args = [...this.#args, '-rtc', `base=${this.#bootTime}`];
    this.#bootTime = 'utc';
    this.#qemu = spawn('setpriv', ['--pdeathsig', 'KILL', 'qemu-system-x86_64', ...args]);
    this.#closed = once(this.#qemu, 'close');
    for (const stream of [this.#qemu.stdout, this.#qemu.stderr])
      stream.setEncoding('utf8').on('data', (text: string) => (this.#output += text));
    await this.#resultOf('the boot');
  }

  /** Runs a script and returns what it printed. Rejects at the first command that fails. */
  run(script: string): Promise<string> {
    this.#output = '';
    this.#qemu!.stdin.write(`sh -ec ${SH.word(script)} </dev/null >/run/out 2>&1; echo "[exit $?]" | cat /run/out -\n`);
    return this.#resultOf(script);
  }

  /** The guest's clock falls minutes behind that of the host, so its next boot would look like a long stop. */
  async shutDown(): Promise<void> {
    this.#bootTime = await this.run("date --utc --date '30 seconds' +%FT%T");
    this.#qemu!.stdin.write('systemctl reboot\n');
    await this.#closed;
  }

  /** Loses everything that the guest has not written to its disk. */
  async cutPower(): Promise<void> {
    this.#qemu?.kill('SIGKILL');
    await this.#closed;
  }

  async #resultOf(what: string): Promise<string> {
    const ending = () => (this.#qemu?.exitCode === null ? EXIT_LINE.exec(this.#output)?.[1] : 'the end of the machine');
    const code = await until(what, STEP_LIMIT_MS, ending);
    const text = this.#output.replace(EXIT_LINE, '').trim();
    if (code !== '0') throw new Error(`${what} failed with ${code}: ${text}`);
    return text;
  }
}

/** The cached kernel and disk, which the first call creates. */
export function systemFolder(): string {
  return makeOnce('make-engine.sh');
}
