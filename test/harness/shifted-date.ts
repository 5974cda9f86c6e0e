// Preloaded into a server or a command, whose date is then off by SEQSVR_TEST_DATE_SHIFT_MS. The shift ends once the
// file SEQSVR_TEST_DATE_SET_FILE exists, as it does when a time daemon sets the clock.
import { existsSync } from 'node:fs';

const { SEQSVR_TEST_DATE_SHIFT_MS: shift, SEQSVR_TEST_DATE_SET_FILE: setFile } = process.env;
const realNow = Date.now;
Date.now = () => realNow() + (setFile !== undefined && existsSync(setFile) ? 0 : Number(shift));
