// Exits with 0 if the node in this container answers /livez on its admin port, and with 1 otherwise.
// Like a kubelet, it does not verify the certificate, because it only probes a process in its own container.
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import * as http from 'node:http';
import * as https from 'node:https';
import { parseArgs } from 'node:util';

const path = process.argv[2] ?? '/livez';
const ANSWER_LIMIT_MS = 2_000;
/** How far the admin port of `serve` lies above its --port. */
const ADMIN_OFFSET = 9;
const { host = '127.0.0.1', port } = adminAddress(process.env);

try {
  // A TLS port closes plaintext connections.
  const { statusCode, text } = await ask(http).catch((error) =>
    error.code === 'ECONNRESET' ? ask(https) : Promise.reject(error),
  );
  console.log(text.trim());
  process.exitCode = statusCode === 200 ? 0 : 1;
} catch (error) {
  console.error(`${host}:${port}${path}: ${error.message}`);
  process.exitCode = 1;
}

function adminAddress(env) {
  // Kubernetes sets these variables to tcp://HOST:PORT for a Service of the same name.
  const portIn = (variable) => /^\d+$/.exec(env[variable] ?? '')?.[0];
  const adminPort = portIn('SEQSVR_ADMIN_PORT');
  const args = serverArguments();
  if (!args.includes('serve')) return { port: adminPort ?? 7072 };
  const options = { host: { type: 'string' }, port: { type: 'string' }, 'admin-port': { type: 'string' } };
  const { values } = parseArgs({ args, options, strict: false });
  const given = (values.host ?? env['SEQSVR_HOST'] ?? '').replace(/^\[|\]$/g, '');
  return {
    host: ['', '0.0.0.0', '::', '*'].includes(given) ? undefined : given,
    port: values['admin-port'] ?? adminPort ?? Number(values.port ?? portIn('SEQSVR_PORT') ?? 7070) + ADMIN_OFFSET,
  };
}

/** A health check is not told the container's command. Under an init or a shell, the server is not process 1. */
function serverArguments() {
  const pids = existsSync('/proc') ? readdirSync('/proc').filter((name) => /^\d+$/.test(name)) : [];
  const isServer = (args) =>
    args.some((arg) => /(?:cli\/main\.js|seqsvr)$/.test(arg)) && (args.includes('serve') || args.includes('start'));
  return pids.map(argumentsOf).find(isServer) ?? [];
}

function argumentsOf(pid) {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0');
  } catch (error) {
    // The process has just ended, or is hidden from this user.
    if (['ENOENT', 'ESRCH', 'EACCES', 'EPERM'].includes(error.code)) return [];
    throw error;
  }
}

function ask({ get }) {
  return new Promise((resolve, reject) => {
    const options = {
      host,
      port,
      path,
      agent: false,
      rejectUnauthorized: false,
      signal: AbortSignal.timeout(ANSWER_LIMIT_MS),
    };
    get(options, (response) => {
      let text = '';
      response.setEncoding('utf8').on('data', (chunk) => (text += chunk));
      response.once('end', () => resolve({ statusCode: response.statusCode, text }));
      response.once('error', reject);
    }).once('error', reject);
  });
}
