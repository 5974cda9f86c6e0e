import { type Mutant, mutant } from './mutant.js';

/** Seeded bugs in the console. */
export const CONSOLE_MUTANTS: readonly Mutant[] = [
  mutant('console-for-every-role', {
    rule: 'with TLS only monitors and admins see data',
    file: 'console/handler.ts',
    from: 'authorizeRead(CONSOLE_PATH, identify());',
    to: 'identify();',
    test: ['console/handler.test.ts', 'only to monitors and admins'],
  }),
  mutant('console-acts-for-any-origin', {
    rule: 'a page of another origin cannot change a dev cluster',
    file: 'console/handler.ts',
    from: 'requireSameOrigin(request);',
    to: '',
    test: ['console/handler.test.ts', 'runs an action only for a same-origin POST'],
  }),
  mutant('console-under-any-host', {
    rule: 'a site that resolves its name to a node reads nothing',
    file: 'console/handler.ts',
    from: 'isIP(host) !== 0',
    to: 'true',
    test: ['console/handler.test.ts', 'returns 403 for a foreign Host header without TLS'],
  }),
  mutant('console-opens-debug-to-pages', {
    rule: "no site can use a browser's admin certificate",
    file: 'telemetry/debug-handler.ts',
    from: 'refuseWebPages(request);',
    to: '',
    test: ['console/handler.test.ts', 'admin certificate'],
  }),
  mutant('console-trusts-silent-owner', {
    rule: 'the uids of a silent owner are not served',
    file: 'console/overview.ts',
    from: "renewing.has(alloc) ? 'served' : 'unserved'",
    to: "'served'",
    test: ['console/overview.test.ts', 'of the uids for 3s'],
  }),
  mutant('console-reports-unseen-calls-as-fine', {
    rule: 'the error rate is unknown while an owner is silent',
    file: 'console/traffic.ts',
    from: 'isPartial && figure === 0',
    to: 'false',
    test: ['console/overview.test.ts', 'reports the error rate as unknown, not zero, while an owner is unreachable'],
  }),
  mutant('console-load-misses-disorder', {
    rule: 'the checker counts a number that goes back',
    file: 'cli/dev/playground.ts',
    from: 'seq <= floor',
    to: 'false',
    test: ['cli/dev/playground.test.ts', 'counts a number below'],
  }),
];
