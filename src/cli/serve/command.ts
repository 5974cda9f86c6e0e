import { mkdtempSync, rmSync } from 'node:fs';
import { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { invalid, show } from '../../base/errors.ts';
import { setUpHeap } from '../../daemon/heap.ts';
import { parseStopLimitMs } from '../../daemon/stop-limits.ts';
import { DEFAULT_JUMP_RATE } from '../../model/jump.ts';
import { defineNoun } from '../command.ts';
import { DEFAULT_PORT, parseInteger } from '../connect/connection.ts';
import { PROCESS_OPTIONS } from '../start/command.ts';

const TEXT = { type: 'string', requiresArg: true } as const;

/** `seqsvr serve` */
export const serveCommand = defineNoun({
  options: {
    data: { ...TEXT, describe: 'Directory for the data; required without --throwaway', hasVariable: true },
    throwaway: {
      type: 'boolean',
      describe: 'For tests: create a new cluster in a temporary directory, and delete it on exit',
    },
    'require-data': {
      type: 'boolean',
      describe: 'Fail if the directory holds no cluster, instead of waiting for `cluster create`',
      hasVariable: true,
    },
    'jump-rate': {
      ...TEXT,
      default: String(DEFAULT_JUMP_RATE),
      describe:
        'After a long stop, counters jump by at least this much per second of the stop, ' +
        'because the data may be an old copy (0: no jump)',
      hasVariable: true,
    },
    port: {
      ...TEXT,
      default: String(DEFAULT_PORT),
      describe:
        'gRPC port; PORT+1, PORT+11 and PORT+21 are also used, on loopback. For tests, 0 picks free ports, ' +
        'prints them and creates a cluster',
      hasVariable: true,
    },
    'redis-port': { ...TEXT, describe: 'Redis protocol port (default --port + 8)', hasVariable: true },
    'admin-port': { ...TEXT, describe: 'Console and metrics port (default --port + 9)', hasVariable: true },
    'http-port': { ...TEXT, describe: 'HTTP port (default --port + 10)', hasVariable: true },
    'redis-ignore-expire': {
      type: 'boolean',
      describe: 'Accept the Redis commands that set an expiry, and ignore the expiry',
      hasVariable: true,
    },
    host: { ...TEXT, default: '127.0.0.1', describe: 'Address to listen on, such as 0.0.0.0', hasVariable: true },
    insecure: { type: 'boolean', describe: 'Allow a non-loopback --host without TLS', hasVariable: true },
    'tls-ca': { ...TEXT, describe: 'CA certificates that verify callers (PEM)', hasVariable: true },
    'tls-cert': { ...TEXT, describe: 'Server certificate (PEM)', hasVariable: true },
    'tls-key': { ...TEXT, describe: 'Private key of the server certificate (PEM)', hasVariable: true },
    'tls-tokens': { ...TEXT, describe: 'Token file for callers without certificates', hasVariable: true },
    'stop-on-stdin-close': {
      type: 'boolean',
      describe: 'Stop when the pipe on stdin closes, as it does when the parent process ends or is killed',
    },
    ...PROCESS_OPTIONS,
  },
  examples: {
    '$0 serve --data ./data': `Serve this machine at 127.0.0.1:${DEFAULT_PORT}`,
    '$0 serve --data /var/lib/seqsvr --host 0.0.0.0 --insecure': 'Serve a trusted network without TLS',
    '$0 serve --throwaway --host 0.0.0.0 --insecure': 'Run as a service of a CI job',
  },
  seeAlso: ['cluster create', 'seq next', 'start'],
  async run(args, { output, terminal }) {
    const stopLimitMs = args.stopTimeout === undefined ? undefined : parseStopLimitMs(args.stopTimeout);
    const tls = { ca: args.tlsCa, cert: args.tlsCert, key: args.tlsKey, tokens: args.tlsTokens };
    const insecure = parseSwitch('SEQSVR_INSECURE', args.insecure);
    const requireData = parseSwitch('SEQSVR_REQUIRE_DATA', args.requireData);
    const redisIgnoreExpire = parseSwitch('SEQSVR_REDIS_IGNORE_EXPIRE', args.redisIgnoreExpire);
    const port = parseInteger('--port', args.port);
    const jumpRate = parseInteger('--jump-rate', args.jumpRate);
    const isThrowaway = args.throwaway === true;
    if (isThrowaway === (args.data !== undefined))
      throw invalid(`give either --data DIR (SEQSVR_DATA) or --throwaway, got ${isThrowaway ? 'both' : 'neither'}`);
    const data = args.data ?? temporaryFolder();
    const flags = { ...args, data, isThrowaway, port, jumpRate, insecure, requireData, redisIgnoreExpire, tls };
    const stopRequest = args.stopOnStdinClose ? stdinClosed() : undefined;
    // Set the V8 flags BEFORE the modules of the node are loaded.
    setUpHeap();
    const config = await (await import('./config.ts')).singleNodeConfig(flags);
    const picksPort = [port, args.redisPort, args.adminPort, args.httpPort].map(Number).includes(0);
    const onReady = picksPort ? (bound: object) => output.out(`${JSON.stringify(bound)}\n`) : undefined;
    const { serve } = await import('../../daemon/start.ts');
    // With --stop-on-stdin-close, stdin is taken.
    const canAsk = terminal.isInteractive && stopRequest === undefined;
    const askToCreate = canAsk ? (await import('./question.ts')).askToCreate : undefined;
    return serve({ ...config, onReady, askToCreate }, { logLevel: args.logLevel, stopLimitMs, stopRequest });
  },
});

function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'seqsvr-throwaway-'));
  // Windows cannot delete the files of an open database, so there the system's cleanup gets them.
  if (process.platform !== 'win32') process.once('exit', () => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/**
 * Resolves with a reason to stop. The kernel closes the pipe however its writer ends, and wrappers such as npx pass it
 * on, so this works where watching the parent's pid would not. Throws INVALID_ARGUMENT if stdin is a file.
 */
function stdinClosed(): Promise<string> {
  const { stdin } = process;
  if (!(stdin instanceof Socket))
    throw invalid(
      '--stop-on-stdin-close needs a pipe on stdin that the parent keeps open, got a file or the null device',
    );
  return new Promise((resolve) => {
    for (const event of ['end', 'error']) stdin.on(event, () => resolve('stdin closed'));
    // A start that fails must still be able to exit.
    stdin.resume().unref();
  });
}

/** The variable arrives as text, in which 'false' must not count as true. */
function parseSwitch(variable: string, value: boolean | string = false): boolean {
  if (!/^(?:true|false|1|0)$/.test(String(value)))
    throw invalid(`${variable} must be true or false, got ${show(value)}`);
  return ['true', '1'].includes(String(value));
}
