import { resolve } from 'node:path';
import { checkHistories } from './check-histories.ts';
import { sequenceFigures } from './sequence-figures.ts';

const USAGE = `usage: node test/linearizability/main.ts DIR | PORCUPINE | --operations N
  DIR             every history that DIR/expected.tsv names: file, model, ok or illegal
  PORCUPINE       every recorded history in a checkout of Porcupine
  --operations N  how long the exact check of sequence histories takes for N operations`;

const [first, second, ...rest] = process.argv.slice(2);
if (first === '--operations' && second !== undefined && /^[1-9]\d{0,7}$/.test(second) && rest.length === 0) {
  console.log(sequenceFigures(Number(second)));
} else if (first === undefined || first.startsWith('-') || second !== undefined) {
  console.error(USAGE);
  process.exitCode = 2;
} else {
  process.exitCode = checkHistories(resolve(first), {
    print: (line) => console.log(line),
  });
}
