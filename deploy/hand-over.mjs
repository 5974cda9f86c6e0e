// Transfers leadership away from a StoreSvr that is about to stop, so that nobody waits for an election.
// Run `node hand-over.mjs --config store.yaml`, or set SEQSVR_CONFIG, in a preStop hook or ExecStop.
// It always exits with 0, because stopping is safe even if the transfer fails.
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { parse } from 'yaml';

/** Keep this short: a failed transfer costs only one election. */
const LIMIT = '5s';
const program = process.env['SEQSVR_PROGRAM'] ?? fileURLToPath(new URL('../dist/src/cli/main.js', import.meta.url));
const [flag, file = process.env['SEQSVR_CONFIG']] = process.argv.slice(2);

try {
  if ((flag ?? '--config') !== '--config' || file === undefined)
    throw new Error('usage: node hand-over.mjs --config store.yaml');
  const config = parse(readFileSync(file, 'utf8'));
  const { name } = config;
  const connection = connectionOf(config);
  const leader = JSON.parse(await seqctl(connection, 'leader', 'show', '-o', 'json'));
  if (leader.name === name) console.log(await seqctl(connection, 'leader', 'transfer'));
  else console.log(`${leader.name} leads, so ${name} has nothing to hand over`);
} catch (error) {
  console.error(`no hand-over: ${error.message}`);
}

/** With TLS, uses the store's own certificate and dials the advertised address, which that certificate names. */
function connectionOf({ name, listen, advertise, members = [], tls }) {
  const local = listen.replace(/^(?:0\.0\.0\.0|\[::\]|\*):/, '127.0.0.1:');
  if (tls === undefined) return ['--endpoints', local];
  const endpoint = advertise ?? members.find((member) => member.name === name)?.address ?? local;
  return ['--endpoints', endpoint, '--ca', tls.ca, '--cert', tls.cert, '--key', tls.key];
}

async function seqctl(connection, ...command) {
  const { stdout } = await promisify(execFile)(process.execPath, [
    program,
    ...connection,
    '--timeout',
    LIMIT,
    ...command,
  ]);
  return stdout.trim();
}
