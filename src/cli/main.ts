#!/usr/bin/env node
import { basename } from 'node:path';
import { EXIT } from '../daemon/exit.js';
import { hasTerminal } from '../daemon/signals.js';
import { pathOf } from './command-tree.js';
import { processOutput } from './output.js';
import { runProgram } from './program.js';

// seqctl and seqsvr are the same program. The name only affects help and messages.
const name = basename(process.argv[1] ?? '').startsWith('seqctl') ? 'seqctl' : 'seqsvr';

// A service only prints logs, so a full disk or a closed terminal must not stop it.
const args = process.argv.slice(2);
const isService = ['start', 'dev'].includes(pathOf(args)[0] ?? '') && !args.includes('--help');

/** Fails the command if its result cannot be written. */
function onLostOutput(error: Error & { readonly code?: string }): void {
  // A reader that closes the pipe early (`| head`) is not an error.
  if (error.code === 'EPIPE' || isService) return;
  processOutput.talk(`error: what this command printed could not be written, and is lost: ${error.message}`);
  process.exit(EXIT.failed);
}
process.stdout.on('error', onLostOutput);
// An error on stderr cannot be reported anywhere.
process.stderr.on('error', () => undefined);

// Without a handler, Node exits on SIGHUP even under nohup.
if (!hasTerminal()) process.on('SIGHUP', () => undefined);

// Ctrl-C exits with 130, unless the command has installed its own handler to clean up.
process.on('SIGINT', () => {
  if (process.listenerCount('SIGINT') === 1) process.exit(EXIT.interrupted);
});

const code = await runProgram(args, { name, output: processOutput });
// Exit only AFTER stdout is flushed. Exit explicitly, because a failed command may have left handles open.
process.stdout.write('', (error) => {
  if (error) onLostOutput(error);
  process.exit(code);
});
