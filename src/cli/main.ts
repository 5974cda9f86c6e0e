#!/usr/bin/env node
import { runAndExit } from './program.js';

await runAndExit(process.argv.slice(2));
