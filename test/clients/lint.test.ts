import { messageOf } from '../../src/base/errors.js';
import { LANGUAGES } from './languages.js';

const LIMIT_MS = 900_000;

describe('the sources in other languages', function () {
  this.timeout(LIMIT_MS);

  for (const { name, fetch, build, lint } of LANGUAGES) {
    if (lint === undefined) continue;
    it(`the ${name} sources build, are formatted and pass the linter`, async function () {
      try {
        await fetch();
      } catch (error) {
        console.log(`    ${name} is skipped, because its libraries could not be fetched: ${messageOf(error)}`);
        this.skip();
      }
      await build?.();
      await lint();
    });
  }
});
