import { expect } from 'chai';
import type { Command, Env } from '../harness/processes/run.ts';
import { violation } from '../harness/violation.ts';
import { Program } from '../harness/processes/program.ts';

/**
 * A run of one of the examples. They print `next N`, write each line of their input, and print `received N TEXT` for
 * each record.
 */
export class Example extends Program {
  #last: { readonly seq: bigint; readonly text: string } | undefined;

  constructor(
    command: Command,
    { url, inbox, env }: { readonly url: string; readonly inbox: string; readonly env: Env },
  ) {
    super(command, { ...env, SEQSVR_URL: url, INBOX: inbox });
  }

  /**
   * Checks that its follower delivers this text next, and returns its number. A late record may come again under a
   * higher one.
   */
  async receive(text: string): Promise<bigint> {
    // Maven may print colour codes first.
    if (this.#last === undefined) expect(await this.read()).to.match(/next [1-9]\d*$/);
    for (;;) {
      const previous = this.#last ?? { seq: 0n, text };
      const line = await this.read();
      const [, digits = '0', received = ''] = /^received (\d+) (.*)$/.exec(line) ?? [];
      const seq = BigInt(digits);
      expect(line).to.match(/^received \d+ /);
      expect(seq > previous.seq, violation(`'${line}' after ${previous.seq}`)).to.equal(true);
      expect(received, violation('the follower missed a record')).to.be.oneOf([text, previous.text]);
      this.#last = { seq, text: received };
      if (received === text) return seq;
    }
  }

  async finish(): Promise<void> {
    expect(await this.end(), this.errorText).to.equal(0);
  }
}
