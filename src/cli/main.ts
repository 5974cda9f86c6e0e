#!/usr/bin/env node
import { exitOnStopSignals, ignoreRotationSignals } from '../daemon/signals.ts';

// Handle the signals BEFORE the program is loaded, which takes long on a busy machine.
exitOnStopSignals();
ignoreRotationSignals();
const { runAndExit } = await import('./program.ts');
await runAndExit(process.argv.slice(2));
