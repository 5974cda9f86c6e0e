import { type Mutant, mutant } from './mutant.ts';

/** Seeded bugs in how callers find the active AllocSvr. */
export const ACTIVE_MUTANTS: readonly Mutant[] = [
  mutant('pinned-standby-is-active', {
    rule: 'only the largest owner is active while the sections are kept together',
    file: 'model/active.ts',
    from: 'if (!keepsTogether)',
    to: 'if (true)',
    test: ['model/active.test.ts', 'omits a standby that has a pinned section'],
  }),
  mutant('one-active-when-balanced', {
    rule: 'every owner is active while the sections are spread',
    file: 'model/active.ts',
    from: 'if (!keepsTogether)',
    to: 'if (false)',
    test: ['model/active.test.ts', 'returns every owner'],
  }),
  mutant('standby-passes-primary', {
    rule: '/primary fails on a standby',
    file: 'telemetry/admin-server.ts',
    from: 'isActive || ready.status !== 200',
    to: 'true',
    test: ['telemetry/admin-server.test.ts', 'only if the node is ready and active'],
  }),
  mutant('callers-move-without-a-primary', {
    rule: 'callers move only if their balancer has found the active node',
    file: 'telemetry/admin-server.ts',
    from: "query.get('primaries') === '1'",
    to: 'true',
    test: ['telemetry/admin-server.test.ts', 'only if it sees one primary'],
  }),
  mutant('unready-node-is-primary', {
    rule: 'INFO calls only a ready node primary',
    file: 'gateway/redis/info.ts',
    from: 'isReady && backend',
    to: 'backend',
    test: ['gateway/redis/commands.test.ts', 'only while it is ready and active'],
  }),
  mutant('standby-closes-every-library', {
    rule: 'a standby closes no connection whose library would report it',
    file: 'gateway/redis/connection.ts',
    from: '? resendsCommands :',
    to: '? true :',
    test: ['gateway/balancers.test.ts', 'keeps a Jedis connection'],
  }),
  mutant('standby-closes-direct-connections', {
    rule: 'a standby moves only the connections of a balancer',
    file: 'gateway/redis/connection.ts',
    from: '= isDetour ?',
    to: '= true ?',
    test: ['gateway/balancers.test.ts', 'bypasses the balancer'],
  }),
  mutant('standby-closes-immediately', {
    rule: 'a connection stays at a standby as long as in a drain',
    file: 'gateway/redis/connection.ts',
    from: '<= limits.checksBeforeMove',
    to: '<= 0',
    test: ['gateway/balancers.test.ts', 'which resends commands'],
  }),
  mutant('balancer-report-never-expires', {
    rule: 'the report of a balancer expires',
    file: 'gateway/balancers.ts',
    from: '< REPORT_LASTS_MS',
    to: '< Infinity',
    test: ['gateway/balancers.test.ts', 'until it expires'],
  }),
];
