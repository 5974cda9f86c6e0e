import { expect } from 'chai';
import { AttemptErrors } from '../../../src/base/attempt-errors.ts';
import { SeqError } from '../../../src/base/errors.ts';

describe('AttemptErrors', () => {
  const rows: [string, string[], string][] = [
    ['is empty without an error', [], ''],
    ['puts a refusal before the timeouts that follow it', ['damaged', '1s', '0s'], 'damaged; then 1s'],
    ['names the timeout that had its full time', ['1s', '0s'], '1s'],
    ['forgets what came before the latest refusal', ['starting', '1s', 'damaged'], 'damaged'],
  ];
  for (const [title, messages, wanted] of rows) {
    it(title, () => {
      const errors = new AttemptErrors();
      for (const message of messages)
        errors.record(new SeqError(/\d/.test(message) ? 'TIMEOUT' : 'UNAVAILABLE', message));
      expect(errors.message).to.equal(wanted);
    });
  }
});
