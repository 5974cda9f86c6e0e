import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { parse } from 'yaml';
import { locate } from '../../src/cli/command-tree.ts';
import { COMMANDS } from '../harness/interfaces/commands.ts';
import { projectRoot } from '../harness/project-root.ts';
import { type DevCluster, startAdminNode, startDevCluster } from '../harness/cluster/dev-cluster.ts';
import { JSON_SHAPES } from '../harness/interfaces/json-shapes.ts';
import { mismatches } from '../harness/interfaces/shape.ts';
import { eventually, pause } from '../harness/until.ts';

/** Groups that have live tests of their own: they make or change what one running cluster cannot be used for. */
const ELSEWHERE = ['dev', 'serve', 'start', 'start-over'];
/** Groups of which each command has a step here. */
const WALKED = [
  'seq',
  'cluster',
  'endpoint',
  'route',
  'host',
  'member',
  'leader',
  'section',
  'alloc',
  'arbiter',
  'policy',
  'lease',
  'keys',
  'set',
  'snapshot',
  'store',
  'alarm',
  'debug',
];

/** How often it is asked whether the sections lie still. */
const ASK_EVERY_MS = 500;

interface Step {
  readonly line: string;
  /** Default: 0. */
  readonly codes?: readonly number[];
  /** What it prints as JSON. Absent: nothing on stdout. */
  readonly kind?: string;
  /** It has no --endpoints. */
  readonly isByContext?: true;
  /** Words on stderr. */
  readonly says?: string;
}

/** What one caller saw: a history that `seqctl verify` finds nothing wrong with. */
const HISTORY = `${JSON.stringify({
  id: 0,
  client: 'w1',
  call: 'next',
  uid: '42',
  count: 1,
  invokedNs: 1_000,
  returnedNs: 9_000,
  outcome: { type: 'numbers', first: '7', last: '7' },
})}\n`;

/**
 * In this order, on one cluster. `ADDRESS` is where it is, `FOLDER` its data, `OTHER` the AllocSvr that has not the
 * last section, `ADMIN` the admin port of a node beside it.
 */
const STEPS: readonly Step[] = [
  { line: 'seq next 42', kind: 'Sequence' },
  { line: 'seq next 42 -n 5', kind: 'Sequence' },
  { line: 'seq current 42', kind: 'CurrentSequence' },
  { line: 'seq tail 42 -n 1', kind: 'CurrentSequence' },
  { line: 'seq stable 42', kind: 'StableSequence' },
  { line: 'seq busiest --for 100ms', kind: 'BusiestCounters' },
  { line: 'seq busiest --for 2m', codes: [2], says: '--for must be between' },
  { line: 'seq stable 42 --wait 2m', codes: [2], says: '--wait must be at most' },
  { line: 'seq next --key invoice-2026', kind: 'Sequence' },
  { line: 'seq next --key 007 -n 5', kind: 'Sequence' },
  { line: 'seq current --key 007', kind: 'CurrentSequence' },
  { line: 'seq tail --key 007 -n 1', kind: 'CurrentSequence' },
  { line: 'seq stable --key 007 --wait 10ms', kind: 'StableSequence' },
  { line: 'seq next-many 42 42', kind: 'SequenceBatch' },
  { line: 'seq advance --key 007 --to 50', kind: 'AdvancedSequence' },
  { line: 'seq reserve --key 007 --id a', kind: 'Reservation' },
  { line: 'seq settle --key 007 --id a', kind: 'Settlement' },
  { line: 'seq next invoice-2026', codes: [2], says: 'use --key' },
  { line: 'seq next 18446744073709551615', codes: [2], says: 'uid must be in' },
  { line: 'cluster status', kind: 'ClusterStatus' },
  { line: 'cluster can-stop store-2 --wait', kind: 'CanStop' },
  { line: 'cluster can-stop store-1 store-2', codes: [5], kind: 'CanStop' },
  { line: 'cluster can-stop store-9', codes: [2], says: 'unknown store or AllocSvr' },
  { line: 'top --once', kind: 'Overview' },
  { line: 'cluster info', kind: 'ClusterInfo' },
  { line: 'cluster version', kind: 'ClusterVersion' },
  { line: 'cluster create', kind: 'ClusterCreation' },
  { line: 'cluster level', kind: 'ClusterLevel' },
  { line: 'cluster level hold --reason night', kind: 'ClusterLevel' },
  { line: 'cluster level release', kind: 'ClusterLevel' },
  { line: 'cluster level raise --dry-run', kind: 'DryRun' },
  { line: 'cluster level raise --yes', kind: 'ClusterLevel' },
  { line: 'version --server', kind: 'ClusterVersion' },
  { line: 'endpoint health', kind: 'EndpointHealth' },
  { line: 'endpoint health --cluster', kind: 'EndpointHealth' },
  { line: 'endpoint status --cluster', kind: 'EndpointStatus' },
  { line: 'endpoint hash', kind: 'EndpointHash' },
  { line: 'route show', kind: 'RoutingTable' },
  { line: 'route history', kind: 'RouteHistory' },
  { line: 'route diff 9 1', codes: [2], says: 'must be the older one' },
  { line: 'route explain 42', kind: 'RouteExplanation' },
  { line: 'route explain 99999999999', codes: [2], says: 'uid must be in' },
  { line: 'route explain --key inbox/ada', kind: 'KeyRouteExplanation' },
  { line: 'member list', kind: 'MemberList' },
  { line: 'member add store-4 127.0.0.1:1 --timeout 2s', codes: [3], kind: 'Outage', says: 'store-4 does not answer' },
  { line: 'member promote store-2 --dry-run', codes: [2], says: 'store-2' },
  { line: 'member promote store-2', codes: [2], says: 'store-2' },
  {
    line: 'member remove store-9 --yes',
    codes: [2],
    says: 'unknown member store-9 (members: store-1, store-2, store-3)',
  },
  { line: 'member remove store-3 --dry-run', kind: 'DryRun' },
  { line: 'member remove store-3', codes: [5], says: 'give --yes to proceed' },
  { line: 'member replace store-3 --dry-run', codes: [2], says: 'needs no new data' },
  { line: 'member replace store-3', codes: [2], says: 'needs no new data' },
  { line: 'member update store-3 --address 127.0.0.1:9 --dry-run', kind: 'DryRun', says: 'store-3 is running' },
  { line: 'member config store-4 127.0.0.1:7171 --out FOLDER/store-4.yaml', kind: 'MemberConfig' },
  { line: 'member config store-4 127.0.0.1:7171 --out FOLDER/store-4.yaml', codes: [5], says: 'nothing was written' },
  { line: 'host bundle 127.0.0.1:9 --out FOLDER --release none.tgz', codes: [2], says: "where 'init --release' wrote" },
  { line: 'host add 127.0.0.1:9 --timeout 2s', codes: [3], kind: 'Outage', says: 'install its bundle first' },
  { line: 'leader show', kind: 'Leader' },
  { line: 'leader transfer --dry-run', kind: 'DryRun' },
  { line: 'leader transfer store-9', codes: [2], says: 'store-9' },
  { line: 'leader transfer', kind: 'LeaderTransferred' },
  { line: 'leader step-down', kind: 'LeaderTransferred' },
  { line: 'section list', kind: 'SectionList' },
  { line: 'section show 7', kind: 'Section' },
  { line: 'section show 42950', kind: 'Section' },
  { line: 'section show 9999999', codes: [2], says: 'is not one of this set' },
  { line: 'section move 42949 --to OTHER --plan', kind: 'SectionMoves' },
  { line: 'section move 42949 --to OTHER', codes: [5], says: 'give --yes to proceed' },
  { line: 'section move 42949 --to OTHER --yes', kind: 'SectionMoves' },
  { line: 'section pin 42949 --dry-run', kind: 'DryRun' },
  { line: 'section pin 42949', kind: 'SectionsPinned' },
  { line: 'section pin 42949..42950', codes: [2], says: 'no sections 42949+2' },
  { line: 'section pin 43205..43206', codes: [2], says: 'no sections 43205+2' },
  { line: 'section unpin 42949 --reason done', kind: 'SectionsPinned' },
  { line: 'section rebalance --dry-run', kind: 'SectionMoves' },
  { line: 'section rebalance --yes', kind: 'SectionMoves' },
  { line: 'alloc list', kind: 'AllocList' },
  { line: 'alloc drain alloc-2 --dry-run', kind: 'DryRun' },
  { line: 'alloc drain alloc-2 --no-wait', kind: 'AllocDrained' },
  { line: 'alloc resume alloc-2', kind: 'AllocResumed' },
  { line: 'alloc remove alloc-2 --dry-run', kind: 'DryRun' },
  { line: 'alloc remove alloc-2', codes: [5], says: 'give --yes to proceed' },
  { line: 'alloc remove alloc-9 --yes', codes: [2], says: 'unknown AllocSvr alloc-9' },
  { line: 'arbiter status', kind: 'ArbiterStatus' },
  { line: 'arbiter history --limit 5', kind: 'ArbiterHistory' },
  { line: 'arbiter pause --dry-run', kind: 'DryRun' },
  { line: 'arbiter pause', codes: [5], says: 'give --yes to proceed' },
  { line: 'arbiter pause --yes', kind: 'Policy', says: 'no sections are reassigned' },
  { line: 'arbiter resume', kind: 'Policy' },
  { line: 'policy show', kind: 'Policy' },
  { line: 'policy set --moves 128', codes: [5], says: 'give --yes to proceed' },
  { line: 'policy set --moves 128 --yes', kind: 'Policy' },
  { line: 'lease show', kind: 'Lease' },
  { line: 'lease set --lease 4s --dry-run', kind: 'Lease' },
  { line: 'lease set --lease 4s', codes: [5], says: 'how long a failover takes' },
  { line: 'lease set --lease 1ms', codes: [2], says: 'lease' },
  { line: 'lease set --write-timeout 30s --yes', kind: 'Lease' },
  { line: 'lease set --write-timeout 20s --yes', codes: [2], says: 'raised' },
  { line: 'lease set --write-timeout 20s --allow-lower --yes', kind: 'Lease', says: 'plain numbers in the last' },
  { line: 'lease set --write-timeout 30s --yes', kind: 'Lease' },
  { line: 'keys show', kind: 'KeySlots' },
  { line: 'keys enable --yes', kind: 'KeySlots' },
  { line: 'set list', kind: 'SetMap', says: 'there is no set map yet' },
  { line: 'set add west --seeds 127.0.0.1:1', codes: [3], kind: 'Outage', says: '127.0.0.1:1' },
  { line: 'snapshot save FOLDER/t.snap', kind: 'SnapshotSaved' },
  { line: 'snapshot save FOLDER/t.snap', codes: [5], says: 'already exists' },
  { line: 'snapshot status FOLDER/t.snap', kind: 'SnapshotStatus' },
  { line: 'snapshot status FOLDER/history.jsonl', codes: [2], says: 'is not a seqsvr snapshot' },
  { line: 'snapshot verify FOLDER/t.snap', kind: 'SnapshotVerification' },
  { line: 'snapshot list FOLDER', codes: [4, 0], kind: 'SnapshotList', says: 'has no good snapshot' },
  { line: 'snapshot schedule --dir FOLDER --once', says: 'saved FOLDER' },
  { line: 'snapshot list FOLDER --max-age 5m', kind: 'SnapshotList' },
  {
    line: 'snapshot restore FOLDER/t.snap --config FOLDER/config/store-1.yaml --data-dir FOLDER/x',
    codes: [5],
    says: '--bump auto',
  },
  {
    line: 'snapshot restore FOLDER/t.snap --config FOLDER/config/store-1.yaml --data-dir FOLDER/x --bump auto',
    codes: [5],
    says: 'must have a new id',
  },
  { line: 'import --from csv --file FOLDER/counters.csv --dry-run', kind: 'Import' },
  { line: 'import --from csv --file FOLDER/counters.csv', codes: [5], says: 'give --yes to proceed' },
  { line: 'import --from csv --file FOLDER/counters.csv --yes', kind: 'Import' },
  { line: 'import --from csv --file FOLDER/counters.csv --shadow', kind: 'Import' },
  { line: 'import --from csv --keys --file FOLDER/counters.csv --shadow', codes: [1], kind: 'Import' },
  { line: 'import --from csv --keys --file FOLDER/counters.csv --yes', kind: 'Import' },
  { line: 'alarm list', kind: 'AlarmList' },
  { line: 'alarm disarm alloc-1 --alarm ORDER --dry-run', kind: 'DryRun' },
  { line: 'alarm disarm', kind: 'AlarmsDisarmed' },
  { line: 'alarm disarm --alarm FIRE', codes: [2], says: "got 'FIRE'" },
  { line: 'alarm disarm nobody', codes: [2], says: 'no responding node is named nobody' },
  { line: 'store check', kind: 'EndpointHash' },
  { line: 'store compact', codes: [2], says: 'the log is compacted automatically' },
  { line: 'store recover --force-new-cluster --config FOLDER/config/store-1.yaml --dry-run', kind: 'DryRun' },
  {
    line: 'store recover --force-new-cluster --config FOLDER/config/store-1.yaml',
    codes: [5],
    says: 'FORCED RECOVERY',
  },
  { line: 'bench --duration 200ms --warm-up 0s --callers 4 --yes', kind: 'Bench' },
  { line: 'bench --keys 100 --duration 200ms --warm-up 0s --callers 4 --yes', kind: 'Bench' },
  { line: 'bench', codes: [5], says: 'give --yes to proceed' },
  // Whether it passes is a matter of the machine that the tests run on.
  { line: 'check guarantees --duration 500ms --history FOLDER/check.jsonl', kind: 'Verification' },
  { line: 'check perf --duration 300ms --warm-up 0s --yes', codes: [0, 1], kind: 'PerformanceCheck' },
  { line: 'verify --history FOLDER/history.jsonl', kind: 'Verification' },
  { line: 'cert create-ca --out FOLDER/tls', kind: 'CertificateMade' },
  {
    line:
      'cert create-node --role store --name s1 --host s1.example,10.0.0.1 ' +
      '--ca-cert FOLDER/tls/ca.crt --ca-key FOLDER/tls/ca.key --out FOLDER/tls',
    kind: 'CertificateMade',
  },
  {
    line:
      'cert create-client --role admin --name carol --days 3 --ca-cert ' +
      'FOLDER/tls/ca.crt --ca-key FOLDER/tls/ca.key --out FOLDER/tls',
    kind: 'CertificateMade',
  },
  { line: 'cert inspect FOLDER/tls/ca.crt FOLDER/tls/s1.crt', kind: 'Certificates' },
  { line: 'cert inspect FOLDER/tls/carol.crt', codes: [4], kind: 'Certificates' },
  { line: 'config check FOLDER/config', kind: 'ConfigCheck' },
  { line: 'config show FOLDER/config/store-1.yaml', kind: 'ConfigSettings' },
  { line: 'config get-contexts', kind: 'ContextList', says: 'no contexts' },
  { line: 'config set-context here --endpoints ADDRESS --timeout 10s', kind: 'Context' },
  { line: 'config set-context nowhere --endpoints 127.0.0.1:1', kind: 'Context' },
  { line: 'config use-context elsewhere', codes: [2], says: 'there are here, nowhere' },
  { line: 'config use-context nowhere', kind: 'Context' },
  { line: 'config view', kind: 'Settings' },
  { line: 'leader show', isByContext: true, codes: [3], kind: 'Outage', says: '127.0.0.1:1' },
  { line: 'leader show --context here', isByContext: true, kind: 'Leader' },
  { line: 'config set-context old --endpoints 127.0.0.1:1', kind: 'Context' },
  { line: 'config delete-context old', kind: 'Context' },
  { line: 'config delete-context old', codes: [2], says: 'there are here, nowhere' },
  { line: 'config get-contexts', kind: 'ContextList' },
  { line: 'init --peers a=127.0.0.1:7071 --out FOLDER/init', kind: 'ConfigWritten', says: 'start ALL stores' },
  { line: 'config join FOLDER/init', kind: 'ConfigJoined' },
  { line: 'init --peers a=127.0.0.1:7071 --out FOLDER/init', codes: [5], says: 'nothing was written' },
  { line: 'doctor', codes: [0, 4], kind: 'Doctor' },
  { line: 'check tls', kind: 'Doctor' },
  { line: 'check fsync --folder FOLDER', codes: [0, 4], kind: 'Doctor' },
  { line: 'check clock', kind: 'Doctor' },
  { line: 'check network', kind: 'Doctor' },
  { line: 'debug loglevel --admin ADMIN', kind: 'LogLevels' },
  { line: 'debug loglevel debug --for 10m --admin ADMIN', kind: 'LogLevels' },
  { line: 'debug loglevel loud --admin ADMIN', codes: [2], says: "got 'loud'" },
  ...['status', 'raft', 'routes', 'sections?from=5000&limit=10', 'config'].map((page) => ({
    line: `debug show ${page} --admin ADMIN`,
    kind: 'DebugPages',
  })),
  { line: 'debug show nothing --admin ADMIN', codes: [2], says: 'try /debug/status' },
  { line: 'debug profile --for 100ms --out FOLDER/a.cpuprofile --admin ADMIN', kind: 'DebugRecord' },
  { line: 'debug profile --out FOLDER/a.cpuprofile --admin ADMIN', codes: [2], says: 'cannot be written' },
  { line: 'debug heap --max-mb 1 --out FOLDER/a.heapsnapshot --admin ADMIN', codes: [2], says: 'more than maxMb=1' },
  { line: 'debug heap --out FOLDER/a.heapsnapshot --admin ADMIN', kind: 'DebugRecord' },
  { line: 'debug bundle --out FOLDER/debug.tar.gz --config FOLDER/config/store-1.yaml', kind: 'DebugBundle' },
  { line: 'version', kind: 'Version' },
];

/** In the first line of a table: how wide they are depends on what stands in them. */
const columnsOf = (text = ''): number => (text.split('\n')[0] ?? '').split(/ {2,}/).length;

describe('the transcript of the whole command tree', function () {
  this.timeout(120_000);
  let cluster: DevCluster;
  let other = '';
  let adminNode: Awaited<ReturnType<typeof startAdminNode>>;
  const configHome = process.env['XDG_CONFIG_HOME'];

  before(async function () {
    // Others may use the machine, too.
    this.timeout(240_000);
    cluster = await startDevCluster({ flags: ['--stores', '3', '--allocs', '2', '--no-restart'] });
    adminNode = await startAdminNode(cluster.folder);
    writeFileSync(join(cluster.folder, 'history.jsonl'), HISTORY);
    writeFileSync(join(cluster.folder, 'counters.csv'), 'uid,seq\n7,70\n');
    // The contexts of whoever runs the tests are no part of them.
    process.env['XDG_CONFIG_HOME'] = cluster.folder;
    await untilDealtOut();
  });
  /**
   * A cluster that has just started may still deal its sections out; what is moved meanwhile is moved on. Sets `other`.
   */
  async function untilDealtOut(): Promise<void> {
    for (;;) {
      const plan = await run('section rebalance --plan', ...at(''), '-o', 'json');
      if (plan.code === 0 && (JSON.parse(plan.out) as { moves: unknown[] }).moves.length === 0) break;
      // Asking takes a processor too, which the cluster needs.
      await pause(ASK_EVERY_MS);
    }
    const { sections } = JSON.parse((await run('section list', ...at(''), '-o', 'json')).out) as {
      sections: { alloc: string }[];
    };
    other = sections.at(-1)?.alloc === 'alloc-1' ? 'alloc-2' : 'alloc-1';
  }

  after(async function () {
    this.timeout(30_000);
    if (configHome === undefined) delete process.env['XDG_CONFIG_HOME'];
    else process.env['XDG_CONFIG_HOME'] = configHome;
    await adminNode?.stop();
    await cluster?.stop();
  });

  async function run(line: string, ...more: string[]) {
    // Imported as the program imports its commands, so that both have the same SeqError, whatever loads the tests.
    const { runProgram } = await import('../../src/cli/program.ts');
    let out = '';
    let talk = '';
    const output = { out: (text: string) => void (out += text), talk: (words: string) => void (talk += `${words}\n`) };
    const terminal = { isInteractive: false, isWatched: false, ask: () => Promise.resolve('') };
    const args = line
      .replaceAll('FOLDER', cluster.folder)
      .replaceAll('ADDRESS', cluster.address)
      .replaceAll('OTHER', other)
      .replaceAll('ADMIN', adminNode.admin)
      .replaceAll('OWNER', other === 'alloc-1' ? 'alloc-2' : 'alloc-1')
      .split(' ');
    const code = await runProgram([...args, ...more], { name: 'seqctl', output, terminal });
    return { code, out, talk };
  }

  /** Commands that ask a cluster have the option; the others refuse it. */
  const isOffline = (line: string): boolean =>
    new RegExp(
      '^(debug (?!bundle)|store recover|store compact|verify|init|config|version$|cert' +
        String.raw`|snapshot (status|verify|list|restore))\b`,
    ).test(line);
  const at = (line: string): string[] => (isOffline(line) ? [] : ['--endpoints', cluster.address]);

  for (const { line, codes = [0], kind, says, isByContext } of STEPS) {
    it(`seqctl ${line} exits with ${codes.join(' or ')} and prints ${kind ?? 'no result'}`, async () => {
      const { code, out, talk } = await run(line, ...(isByContext === true ? [] : at(line)), '-o', 'json');
      expect(codes, `${out}${talk}`).to.include(code);
      if (says !== undefined) expect(talk).to.include(says.replace('FOLDER', cluster.folder));
      if (kind === undefined) {
        expect(out).to.equal('');
        return;
      }
      const { apiVersion, kind: printed, ...body } = JSON.parse(out) as Record<string, unknown>;
      expect([apiVersion, printed]).to.deep.equal(['seqsvr/v1', kind]);
      expect(mismatches(body, JSON_SHAPES[kind] ?? 'no shape is documented'), out).to.deep.equal([]);
    });
  }

  it('has a step for every command that can run against a single cluster', () => {
    const walked = STEPS.map(({ line }) => line);
    for (const [group, commands] of Object.entries(COMMANDS)) {
      if (ELSEWHERE.includes(group) || !WALKED.includes(group)) continue;
      for (const command of commands) {
        expect(
          walked.some((line) => line.startsWith(`${group} ${command}`)),
          `${group} ${command}`,
        ).to.equal(true);
      }
    }
  });

  it('prints the endpoint and request id with an error, and the audit log has the same id', async () => {
    const { talk } = await run('section pin 43205..43206', ...at(''));
    const [, endpoint, request = ''] = /\nasked (127\.0\.0\.1:\d+), request ([0-9a-f]{12})\n/.exec(talk) ?? [];
    expect(endpoint, talk).to.be.a('string');
    const logs = readdirSync(join(cluster.folder, 'logs')).map((file) =>
      readFileSync(join(cluster.folder, 'logs', file), 'utf8'),
    );
    const lines = logs.flatMap((text) => text.split('\n').filter((line) => line.includes(`"request":"${request}"`)));
    expect(lines).to.have.length(1);
    expect(JSON.parse(lines[0] ?? '')).to.include({
      event: 'audit',
      method: '/seqsvr.v1.PlacementService/PinSections',
      outcome: 'INVALID_ARGUMENT',
    });
  });

  it('prints only names with -o id for list commands, and exits with 2 for other commands', async () => {
    for (const { line, codes = [0], kind, isByContext } of STEPS) {
      if (
        kind === undefined ||
        isByContext ||
        !/ (list|show|status|health|version|history|get-contexts)\b/.test(line) ||
        codes[0] !== 0
      )
        continue;
      const { code, out } = await run(line, ...at(line), '-o', 'id');
      const isList = (await locate(line.split(' '))).command?.hasIds === true;
      // There is only the set that answers, and it has no name.
      const isEmpty = !isList || line === 'set list';
      expect([code, out === ''], line).to.deep.equal([isList ? 0 : 2, isEmpty]);
      expect(out, line).not.to.match(/undefined|\[object|[{}]/);
    }
    expect((await run('member list', ...at(''), '-o', 'id')).out).to.equal('store-1\nstore-2\nstore-3\n');
  });

  it('ends with 130 when seq tail is interrupted with Ctrl-C', async () => {
    const main = join(projectRoot, 'src', 'cli', 'main.ts');
    const child = spawn(process.execPath, [main, 'seq', 'tail', '42', '--endpoints', cluster.address], {
      stdio: ['ignore', 'pipe', 'ignore'],
    });
    await once(child.stdout, 'data');
    child.kill('SIGINT');
    expect(await once(child, 'exit')).to.deep.equal([130, null]);
  });

  it('prints the results of read-only commands with -o table, -o wide and -o yaml', async () => {
    for (const { line, kind, codes = [0] } of STEPS) {
      // Once more is the same again only for what changes nothing.
      if (
        kind === undefined ||
        kind === 'Outage' ||
        !/ (list|show|status|info|health|hash|explain|history)\b|--dry-run/.test(line)
      )
        continue;
      const [table, wide, yaml] = await Promise.all(
        ['table', 'wide', 'yaml'].map((format) => run(line, ...at(line), '-o', format)),
      );
      expect(table?.out, line)
        .to.match(/\S/)
        .and.not.to.match(/undefined|\[object|NaN/);
      expect(columnsOf(wide?.out), line).to.be.at.least(columnsOf(table?.out));
      expect(parse(yaml?.out ?? ''), line).to.include({ apiVersion: 'seqsvr/v1', kind });
      // On a busy machine a node may be slow to answer, and then the cluster is degraded for a moment.
      expect([...codes, 4], `${line}\n${table?.out}${table?.talk}`).to.include(table?.code);
    }
  });

  it('route diff lists the sections that changed owner between two versions', async () => {
    const steps = async () =>
      JSON.parse((await run('route history --limit 1000', ...at(''), '-o', 'json')).out) as {
        steps: { version: { value: string } }[];
      };
    const before = (await steps()).steps.at(-1)?.version.value ?? '0';
    await run('section move 42949 --to OTHER --yes', ...at(''));
    await run('section move 42949 --to OWNER --yes', ...at(''));
    await run('section move 42949 --to OTHER --yes', ...at(''));
    const after = (await steps()).steps.at(-1)?.version.value ?? '0';
    const { out, talk } = await run(`route diff ${before} ${after}`, ...at(''), '-o', 'json');
    const { changes } = JSON.parse(out || talk) as { changes: { firstSection: number; to: string }[] };
    expect(changes.map(({ firstSection, to }) => [firstSection, to])).to.deep.equal([[42_949, other]]);
  });

  it('endpoint status reports dataBytes for stores only', async () => {
    const { out } = await run('endpoint status --cluster', ...at(''), '-o', 'json');
    const { endpoints } = JSON.parse(out) as { endpoints: { role: string; dataBytes?: string }[] };
    for (const { role, dataBytes } of endpoints) expect(Number(dataBytes ?? 0) > 0, role).to.equal(role === 'store');
  });

  it('alarm list shows an ORDER alarm and exits with 4 until alarm disarm', async () => {
    const { SeqClient } = await import('../../src/client/client.ts');
    await using client = await SeqClient.connect({ endpoints: [cluster.address] });
    // A caller that says it has seen more than was ever handed out.
    await client.next(42n, { floor: 2n ** 40n, timeoutMs: 500 }).catch(() => undefined);
    const listed = await run('alarm list', ...at(''), '-o', 'json');
    expect([
      listed.code,
      (JSON.parse(listed.out) as { alarms: { alarm: string }[] }).alarms.map(({ alarm }) => alarm),
    ]).to.deep.equal([4, ['ORDER']]);
    expect((await run('cluster status', ...at(''))).out).to.include("alarms: 1; 'seqctl alarm list' shows them");
    expect((await run('alarm disarm', ...at(''))).out).to.include('ORDER');
    expect((await run('alarm list', ...at(''))).code).to.equal(0);
  });

  it('completes node and context names, and prints nothing if the cluster is unreachable', async () => {
    expect((await run(`__complete --endpoints ${cluster.address} member remove`, '')).out).to.equal(
      'store-1\nstore-2\nstore-3\n',
    );
    expect((await run(`__complete --endpoints ${cluster.address} section move 5 --to`, 'alloc-1')).out).to.equal(
      'alloc-1\n',
    );
    expect((await run('__complete config use-context', '')).out).to.equal('here\nnowhere\n');
    expect(await run('__complete --endpoints 127.0.0.1:1 member remove', '')).to.deep.equal({
      code: 0,
      out: '',
      talk: '',
    });
  });

  it('has exit code 3 for an unreachable endpoint, and 2 for an unknown command', async () => {
    expect((await run('cluster status --endpoints 127.0.0.1:1 --timeout 200ms -o json')).code).to.equal(3);
    expect((await run('endpoint health --endpoints 127.0.0.1:1 -o json')).code).to.equal(3);
    expect((await run('endpoint helth')).code).to.equal(2);
  });

  describe('while nodes are killed', () => {
    const status = async () => {
      const { code, out } = await run('cluster status', ...at('cluster status'), '-o', 'json');
      return {
        code,
        view: JSON.parse(out) as {
          health: string;
          nodes: { name: string; role: string; pid?: number; state: string }[];
        },
      };
    };
    const kill = async (
      isVictim: (node: { readonly name: string; readonly role: string; readonly state: string }) => boolean,
    ): Promise<void> => {
      for (const node of (await status()).view.nodes)
        if (isVictim(node) && node.pid !== undefined) process.kill(node.pid, 'SIGKILL');
    };
    const expectHealth = async (health: string, code: number): Promise<void> => {
      const seen = await eventually(`the cluster is ${health}`, async () => {
        const latest = await status();
        expect(latest.view.health).to.equal(health);
        return latest;
      });
      expect(seen.code).to.equal(code);
    };

    it('is healthy (exit 0) when all nodes are running', () => expectHealth('healthy', 0));

    it('is degraded (exit 4) without one of three stores, whose endpoint is unavailable (exit 3)', async () => {
      const dead = (await status()).view.nodes.find(({ name }) => name === 'store-3') as unknown as {
        readonly address: string;
      };
      await kill(({ name }) => name === 'store-3');
      await expectHealth('degraded', 4);
      expect((await run(`endpoint health --endpoints ${dead.address}`)).code).to.equal(3);
      expect((await run('endpoint health --cluster', ...at(''))).code).to.equal(4);
      expect((await run('seq next 42', ...at(''))).code).to.equal(0);
    });

    it('member remove exits with 5 and WOULD_LOSE_QUORUM while another store is down', async () => {
      // Until the leader misses it, too; the suite's timeout is the limit.
      while (!/store-3 .* down/.test((await run('member list', ...at(''))).out));
      const { code, talk } = await run('member remove store-2 --yes --timeout 10s', ...at(''));
      expect(talk).to.include('WOULD_LOSE_QUORUM');
      expect(code).to.equal(5);
    });
  });
});
