import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { pause, until } from '../../harness/until.ts';
import { GuardedProcess } from '../../harness/processes/guarded-process.ts';

const START_LIMIT_MS = 10_000;
const BUFFER_KIB = 65_536;
/** The kernel hands packets to tcpdump in blocks, after a second at the latest. Waking it for each would disturb. */
const FLUSH_MS = 1_200;
const DENIED = /permission to (perform this )?capture|not permitted/i;

/** A tcpdump that records only the given ports of 127.0.0.1, on the loopback interface. */
export class Capture {
  readonly #process: GuardedProcess;
  readonly #file: string;

  constructor(folder: string, ports: readonly number[]) {
    const filter = ports
      .flatMap((port) => ['src', 'dst'].map((end) => `(${end} host 127.0.0.1 and tcp ${end} port ${port})`))
      .join(' or ');
    if (filter === '') throw new Error('a capture needs at least one port');
    this.#file = join(folder, 'wire.pcap');
    const args = [
      '-i',
      'lo',
      '-p',
      '-n',
      '-B',
      String(BUFFER_KIB),
      '--time-stamp-precision=nano',
      '-w',
      this.#file,
      filter,
    ];
    this.#process = new GuardedProcess({
      program: 'tcpdump',
      args,
      logFile: join(folder, 'tcpdump.log'),
      signal: 'TERM',
    });
  }

  /** Resolves with true once packets are recorded, or with false if this user may not capture. */
  isPermitted(): Promise<boolean> {
    return until('tcpdump listens', START_LIMIT_MS, () => {
      const log = this.#process.lastWords();
      if (log.includes('listening on')) return true;
      if (DENIED.test(log)) return false;
      throw new Error(log);
    });
  }

  async finish(): Promise<{ readonly pcap: Buffer; readonly droppedPackets: number }> {
    await pause(FLUSH_MS);
    await this.stop();
    const dropped = /(\d+) packets? dropped by kernel/.exec(this.#process.lastWords());
    if (dropped === null) throw new Error(`tcpdump did not end cleanly: ${this.#process.lastWords()}`);
    const pcap = readFileSync(this.#file);
    rmSync(this.#file);
    return { pcap, droppedPackets: Number(dropped[1]) };
  }

  stop(): Promise<void> {
    return this.#process.stop();
  }
}
