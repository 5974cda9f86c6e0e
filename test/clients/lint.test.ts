import { messageOf } from '../../src/base/errors.ts';
import { skip } from '../harness/skip.ts';
import { LANGUAGES } from './languages.ts';

const LIMIT_MS = 900_000;

describe('the sources in other languages', function () {
  this.timeout(LIMIT_MS);

  for (const { name, fetch, build, lint } of LANGUAGES) {
    if (lint === undefined) continue;
    it(`the ${name} sources build, are formatted and pass the linter`, async function () {
      try {
        await fetch();
      } catch (error) {
        skip(this, `the libraries of ${name} could not be fetched: ${messageOf(error)}`);
      }
      await build?.();
      await lint();
    });
  }
});
