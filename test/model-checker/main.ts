import { violation as mark } from '../harness/violation.ts';
import { printFinding } from '../harness/counts.ts';
import { parseArgs, USAGE } from './args.ts';
import { type Bounds, SMALL } from './bounds.ts';
import { CEILING_MUTANTS, CEILING_SCOPES, ceilingBoundsOf, type CeilingMutant, exploreCeilings } from './ceilings.ts';
import { type Exploration, explore } from './explore.ts';
import { boundsOf, type Mutant, MUTANTS, withoutOf } from './mutants.ts';

/** The interval between progress lines while a scope is explored, in ms of CPU time. */
const TELL_EVERY_MS = 30_000;

try {
  process.exitCode = main(process.argv.slice(2));
} catch (error) {
  if (!(error instanceof RangeError)) throw error;
  console.error(error.message);
  process.exitCode = 2;
}

function main(args: readonly string[]): number {
  if (args.length === 1 && args[0] === '--ceilings') return verdictOf(checkCeilings());
  if (args.length === 1 && args[0] === '--mutants')
    return verdictOf(MUTANTS.filter((mutant) => !tellMutant(mutant, boundsOf(mutant), false)).length);
  const wanted = parseArgs(args);
  if (wanted === undefined) {
    console.log(USAGE);
    return 0;
  }
  const { scopes, mutants, isCustom, recoverEvery } = wanted;
  const isRuleTest = mutants.length === 1;
  let failureCount = 0;
  let stateCount = 0;
  for (const [name, bounds] of isRuleTest ? [] : scopes) {
    console.log(`${name}: ${wordsOf(bounds)}`);
    const { seconds, ...found } = timed(() => explore({ bounds, recoverEvery, onLevel: teller() }));
    stateCount += found.stateCount;
    if (!found.isWhole || found.stuckCount > 0) failureCount += fail(`scope ${name}`);
    console.log(`  ${found.isWhole && found.stuckCount === 0 ? 'PASS' : 'FAIL'}  ${figuresOf(found, seconds)}`);
    console.log(
      `        ${found.stuckCount} stuck; ` +
        `of ${found.recoveredCount.toLocaleString('en')} asked, all can get well again`,
    );
    tellViolation(found);
  }
  if (!isRuleTest) console.log(`${stateCount.toLocaleString('en')} states in all`);
  for (const mutant of mutants)
    failureCount += tellMutant(mutant, isCustom ? (scopes[0]?.[1] ?? SMALL) : boundsOf(mutant), isRuleTest) ? 0 : 1;
  return verdictOf(failureCount + (args.length === 0 ? checkCeilings() : 0));
}

/** Explores the scopes and mutants of own ceilings, and returns the number of failures. */
function checkCeilings(): number {
  let failureCount = 0;
  for (const [name, bounds] of Object.entries(CEILING_SCOPES)) {
    const { stateCount, violation } = exploreCeilings(bounds);
    console.log(
      `own ceilings, ${name}: ${violation === undefined ? 'PASS' : 'FAIL'}, ${stateCount.toLocaleString('en')} states`,
    );
    tellViolation({ violation });
    if (violation !== undefined) failureCount += fail(`own ceilings, ${name}`);
  }
  for (const [mutant, without] of Object.entries(CEILING_MUTANTS)) {
    const { violation } = exploreCeilings(ceilingBoundsOf(mutant as CeilingMutant), mutant as CeilingMutant);
    console.log(
      `  ${mutant.padEnd(22)} ${violation === undefined ? 'NOT FOUND' : `found, ${violation.trace.length} steps`}: ` +
        without,
    );
    if (violation === undefined) failureCount += fail(`mutant ${mutant}`);
  }
  return failureCount;
}

/** Prints the name of a failed check for the release record. Returns 1, for the caller to add to its failure count. */
function fail(name: string): 1 {
  printFinding('failed test', name);
  return 1;
}

/** Prints the verdict and returns the exit code. */
function verdictOf(failureCount: number): number {
  console.log(failureCount === 0 ? 'PASS' : `FAIL: ${failureCount}`);
  return failureCount === 0 ? 0 : 1;
}

/** Explores a mutant, prints the result, and returns whether a violation was found. */
function tellMutant(mutant: Mutant, bounds: Bounds, isTold: boolean): boolean {
  const { seconds, ...found } = timed(() => explore({ bounds, mutant }));
  const outcome = found.violation === undefined ? 'NOT FOUND' : `found, ${found.violation.trace.length} steps`;
  console.log(
    `  ${mutant.padEnd(22)} ${outcome}, ${found.stateCount.toLocaleString('en')} states, ` +
      `${seconds.toFixed(1)} s: ${withoutOf(mutant)}`,
  );
  if (found.violation === undefined) fail(`mutant ${mutant}`);
  if (isTold) tellViolation(found, { isPlanted: true });
  return found.violation !== undefined;
}

function tellViolation({ violation }: Partial<Pick<Exploration, 'violation'>>, { isPlanted = false } = {}): void {
  if (violation === undefined) return;
  console.log(`  ${isPlanted ? violation.what : mark(violation.what)}`);
  for (const [index, step] of violation.trace.entries()) console.log(`  ${String(index + 1).padStart(4)}  ${step}`);
}

function figuresOf({ stateCount, stepCount, depth }: Exploration, seconds: number): string {
  const [states, steps] = [stateCount.toLocaleString('en'), stepCount.toLocaleString('en')];
  return (
    `${states} states, ${steps} transitions, depth ${depth}, ` +
    `${seconds.toFixed(1)} s, ${(process.memoryUsage().rss / 1e6).toFixed(0)} MB`
  );
}

/** Describes the four main bounds, and any others that differ from SMALL. */
function wordsOf(bounds: Bounds): string {
  const always = new Set<string>(['allocs', 'sections', 'skew', 'lease']);
  const said = Object.entries(bounds).filter(([key, value]) => always.has(key) || value !== SMALL[key as keyof Bounds]);
  return said.map(([key, value]) => (value === true ? key : `${key} ${value}`)).join(', ');
}

function teller(): (progress: {
  readonly depth: number;
  readonly stateCount: number;
  readonly waitingCount: number;
}) => void {
  let toldAtMs = processorMs();
  return ({ depth, stateCount, waitingCount }) => {
    if (processorMs() - toldAtMs < TELL_EVERY_MS) return;
    toldAtMs = processorMs();
    console.log(
      `        depth ${depth}: ${stateCount.toLocaleString('en')} states, ` +
        `${waitingCount.toLocaleString('en')} of them new`,
    );
  };
}

/** Measures an exploration in seconds of CPU time, so that other programs on the machine do not affect the result. */
function timed(run: () => Exploration): Exploration & { readonly seconds: number } {
  const startMs = processorMs();
  return { ...run(), seconds: (processorMs() - startMs) / 1000 };
}

function processorMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}
