// Transfers leadership away from a StoreSvr that is about to stop, so that nobody waits for an election.
// Run `node hand-over.mjs --config store.yaml`, or set SEQSVR_CONFIG, in a preStop hook or ExecStop.
// With SEQSVR_HOLD_STOP=true it first waits while the quorum needs this store. That wait ends a minute before
// SEQSVR_GRACE_SECONDS, if that is set, or once the file /tmp/stop-now exists.
// It always exits with 0, because stopping is safe even if the transfer fails.
import { execFile } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { parse } from 'yaml';

/** Keep this short: a failed transfer costs only one election. */
const LIMIT_MS = 5_000;
/** A check looks up every node, and must not mistake a slow name server for a cluster that is gone. */
const CHECK_LIMIT_MS = 45_000;
const CHECK_EVERY_MS = 2_000;
/** A cluster that has served nothing for this long, as after an uninstall, has nothing left to protect. */
const UNSERVED_MAX_MS = 30_000;
/** Until then, DNS caches may still have the former address of a store that has restarted. */
const DNS_CACHE_MS = 33_000;
/** The end of the grace period is kept for the last check, the transfer and the store's own stop. */
const STOP_RESERVE_MS = 60_000;
/** The kubelet ignores a shorter grace period once a pod is terminating, so operators need this way out. */
const RELEASE_FILE = join(tmpdir(), 'stop-now');
/** The states in `cluster status` of stores that no quorum counts on. */
const VOTELESS = ['learner', 'joining', 'removed'];
const program = process.env['SEQSVR_PROGRAM'] ?? fileURLToPath(new URL('../dist/src/cli/main.js', import.meta.url));
const [flag, file = process.env['SEQSVR_CONFIG']] = process.argv.slice(2);

try {
  if ((flag ?? '--config') !== '--config' || file === undefined)
    throw new Error('usage: node hand-over.mjs --config store.yaml');
  const config = parse(readFileSync(file, 'utf8'));
  const { name } = config;
  const connection = connectionOf(config);
  if (process.env['SEQSVR_HOLD_STOP'] === 'true') await whileNeeded(name, connection);
  const leader = JSON.parse(await seqctl(connection, ['leader', 'show', '-o', 'json']));
  if (leader.name === name) console.log(await seqctl(connection, ['leader', 'transfer']));
  else console.log(`${leader.name} leads, so ${name} has nothing to hand over`);
} catch (error) {
  console.error(`no hand-over: ${error.message}`);
}

async function whileNeeded(name, connection) {
  const holdMaxMs = Number(process.env['SEQSVR_GRACE_SECONDS'] || Number.POSITIVE_INFINITY) * 1_000 - STOP_RESERVE_MS;
  for (let servedAtMs = performance.now(); performance.now() - servedAtMs < UNSERVED_MAX_MS;) {
    const limitMs = Math.max(LIMIT_MS, Math.min(CHECK_LIMIT_MS, holdMaxMs - performance.now()));
    // A cluster that is not healthy is described too, with another exit code.
    const text = await seqctl(connection, ['cluster', 'status', '-o', 'json'], limitMs).catch((error) => error.stdout);
    const { nodes = [] } = JSON.parse(text || '{}');
    const stores = nodes.filter(({ role }) => role === 'store');
    if (stores.length > 0 && mayStop(name, stores)) return;
    if (nodes.some(({ state }) => state === 'serving')) servedAtMs = performance.now();
    if (performance.now() >= holdMaxMs || existsSync(RELEASE_FILE))
      return console.error(`${name} stops although the quorum may need it`);
    await sleep(CHECK_EVERY_MS);
  }
  console.error(`${name} stops, because it has not reached a serving AllocSvr for ${UNSERVED_MAX_MS / 1_000} s`);
}

/** A store may stop if it has no vote, or if every other voter is healthy and can be found by its name. */
function mayStop(name, stores) {
  const own = stores.find((store) => store.name === name);
  if (own === undefined || [...VOTELESS, 'quarantined', 'empty', 'replaced'].includes(own.state)) return true;
  const isBack = ({ state, fault, uptimeMs }) =>
    ['leader', 'follower'].includes(state) && fault === undefined && uptimeMs >= DNS_CACHE_MS;
  // Only a leader knows whether the others replicate.
  if (stores.length > 1 && !stores.some(({ state }) => state === 'leader')) return false;
  return stores.every((store) => store === own || VOTELESS.includes(store.state) || isBack(store));
}

/** With TLS, uses the store's own certificate and dials the advertised address, which that certificate names. */
function connectionOf({ name, listen, advertise, members = [], tls }) {
  const local = listen.replace(/^(?:0\.0\.0\.0|\[::\]|\*):/, '127.0.0.1:');
  if (tls === undefined) return ['--endpoints', local];
  const endpoint = advertise ?? members.find((member) => member.name === name)?.address ?? local;
  return ['--endpoints', endpoint, '--ca', tls.ca, '--cert', tls.cert, '--key', tls.key];
}

async function seqctl(connection, command, limitMs = LIMIT_MS) {
  const { stdout } = await promisify(execFile)(process.execPath, [
    program,
    ...connection,
    '--timeout',
    `${Math.floor(limitMs / 1_000)}s`,
    ...command,
  ]);
  return stdout.trim();
}
