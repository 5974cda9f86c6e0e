import { processOutput } from '../../src/cli/print/output.ts';
import { runProgram } from '../../src/cli/program.ts';

/**
 * Runs each argument as a command line, and prints its exit code. One process serves many, which saves their starts.
 */
for (const line of process.argv.slice(2)) {
  const terminal = { isInteractive: false, isWatched: false, ask: () => Promise.resolve('') };
  const code = await runProgram(line.split(' '), {
    name: 'seqctl',
    output: { ...processOutput, out: (text: string) => processOutput.talk(text) },
    terminal,
  });
  console.log(`${code} ${line}`);
}
