import { type Mutant, mutant } from './mutant.js';

/** Seeded bugs in src/daemon, src/config and src/telemetry. */
export const DAEMON_MUTANTS: readonly Mutant[] = [
  mutant('debug-tells-paths', {
    rule: 'a page with settings names no file',
    file: 'daemon/admin.ts',
    from: 'isSecret(key) || paths.has(key)',
    to: 'isSecret(key)',
    test: ['daemon/debug-pages.test.ts', 'without paths'],
  }),
  mutant('http-gone-before-its-node', {
    rule: 'requests are served until the drain is over: load balancers learn late',
    file: 'daemon/alloc.ts',
    from: 'await running.stop(); await gateway.untilQuiet(); await gateway.stop();',
    to: 'await gateway.untilQuiet(); await gateway.stop(); await running.stop();',
    test: ['daemon/gateway.test.ts', 'serves over HTTP until'],
  }),
  mutant('deaths-never-forgotten', {
    rule: 'a child that served for long is started again at once',
    file: 'daemon/supervisor.ts',
    from: 'livedMs >= STABLE_AFTER_MS ? 0 : (this.#crashCounts.get(name) ?? 0)',
    to: '(this.#crashCounts.get(name) ?? 0)',
    test: ['daemon/supervisor.test.ts', 'starts it again as soon as after its first death when it has served for long'],
  }),
  mutant('admin-port-asks-nobody', {
    rule: 'with TLS the admin port asks who looks inside, on the same machine, too',
    file: 'telemetry/admin-server.ts',
    from: 'identify: security === undefined ? undefined :',
    to: 'identify: security !== undefined ? undefined :',
    test: ['daemon/tls-cluster.test.ts', 'metrics to who operates or watches it'],
  }),
  mutant('metrics-for-everybody', {
    rule: 'with TLS metrics are for who operates or watches',
    file: 'telemetry/admin-server.ts',
    from: 'if (denied !== undefined) return denied;',
    to: '',
    test: ['daemon/tls-cluster.test.ts', 'metrics to who operates or watches it'],
  }),
  mutant('debug-known-is-enough', {
    rule: 'what is below /debug is for admins alone: to be known is not enough',
    file: 'telemetry/debug-handler.ts',
    from: 'authorizeDebug(path, principal);',
    to: '',
    test: ['telemetry/debug-handler.test.ts', 'is for admins alone where callers have names'],
  }),
  mutant('debug-for-the-network', {
    rule: 'without TLS /debug answers its own machine only',
    file: 'telemetry/debug-handler.ts',
    from: 'if (!isLoopback(',
    to: 'if (false && !isLoopback(',
    test: ['telemetry/debug-handler.test.ts', 'is for this machine only'],
  }),
  mutant('debug-for-web-pages', {
    rule: 'without TLS /debug does not answer who came under the name of a web site',
    file: 'telemetry/debug-handler.ts',
    from: "host !== 'localhost' && isIP(host) === 0",
    to: 'false',
    test: ['telemetry/debug-handler.test.ts', 'is not for pages of a browser'],
  }),
  mutant('debug-unsigned', {
    rule: 'who changes a node through /debug is written down',
    file: 'telemetry/debug-handler.ts',
    from: "method !== 'GET' || outcome !== 'OK'",
    to: "outcome !== 'OK'",
    test: ['telemetry/debug-handler.test.ts', 'writes down who did'],
  }),
  mutant('debug-denied-in-silence', {
    rule: 'who was denied a look is written down',
    file: 'telemetry/debug-handler.ts',
    from: "method !== 'GET' || outcome !== 'OK'",
    to: "method !== 'GET'",
    test: ['telemetry/debug-handler.test.ts', 'a denied look is written down'],
  }),
];
