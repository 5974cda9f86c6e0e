#!/usr/bin/env node
import { exitOnStopSignals, ignoreRotationSignals } from '../daemon/signals.js';

// Handle the signals BEFORE the program is loaded, which takes long on a busy machine.
exitOnStopSignals();
ignoreRotationSignals();
const { runAndExit } = await import('./program.js');
await runAndExit(process.argv.slice(2));
