import { runConformance } from './conformance.ts';

const cwd = process.cwd();
process.exitCode = runConformance(process.argv.slice(2), { cwd, print: (line) => console.log(line) });
