// Preloaded into a server or a command, whose date is then off by SEQSVR_TEST_DATE_SHIFT_MS.
const shiftMs = Number(process.env['SEQSVR_TEST_DATE_SHIFT_MS']);
const realNow = Date.now;
Date.now = () => realNow() + shiftMs;
