#!/usr/bin/env node
import { basename } from 'node:path';
import { EXIT } from '../daemon/exit.js';
import { hasTerminal } from '../daemon/signals.js';
import { pathOf } from './command-tree.js';
import { processOutput } from './output.js';
import { runProgram } from './program.js';

// One program, two names: what differs is only how it speaks of itself.
const name = basename(process.argv[1] ?? '').startsWith('seqctl') ? 'seqctl' : 'seqsvr';

// What these print is talk: a disk that is full under it, or a terminal that was closed, must not end what they serve.
const args = process.argv.slice(2);
const isService = ['start', 'dev'].includes(pathOf(args)[0] ?? '') && !args.includes('--help');

/** What a command printed is what it was asked for: when that is lost, it ends, and says so. */
function onLostOutput(error: Error & { readonly code?: string }): void {
  // A reader that has seen enough (`| head`) is no failure of ours.
  if (error.code === 'EPIPE' || isService) return;
  processOutput.talk(`error: what this command printed could not be written, and is lost: ${error.message}`);
  process.exit(EXIT.failed);
}
process.stdout.on('error', onLostOutput);
// There is nowhere left to say that nothing can be said.
process.stderr.on('error', () => undefined);

// Without a handler Node ends on SIGHUP, also where nohup had it ignored.
if (!hasTerminal()) process.on('SIGHUP', () => undefined);

// Ctrl-C ends a command with 130, whatever it waits for. Who has something to put in order first listens for itself.
process.on('SIGINT', () => {
  if (process.listenerCount('SIGINT') === 1) process.exit(EXIT.interrupted);
});

const code = await runProgram(args, { name, output: processOutput });
// Exits only AFTER the output is out; and does exit, whatever a failed command left open.
process.stdout.write('', (error) => {
  if (error) onLostOutput(error);
  process.exit(code);
});
