import { type Profiler, Session } from 'node:inspector';
import { parse } from 'node:path';

/** The call tree omits functions that take less than this share of their turn. */
const SHARE_MIN = 0.08;

interface Call {
  sampleCount: number;
  readonly callees: Map<string, Call>;
}

/**
 * Tells what ran in a turn of this process, from the samples of V8's profiler. A sample every 200 µs makes turns about
 * a fifth longer.
 */
export class TurnTrace {
  readonly #session = new Session();
  readonly #samples: { readonly atMs: number; readonly stack: readonly string[] }[] = [];

  constructor(sampleEveryUs: number) {
    this.#session.connect();
    this.#session.post('Profiler.enable');
    this.#session.post('Profiler.setSamplingInterval', { interval: sampleEveryUs });
    this.#session.post('Profiler.start');
  }

  stop(): void {
    // Within one process, the answer arrives before post() returns.
    this.#session.post('Profiler.stop', (error, result) => {
      if (error !== null) throw error;
      this.#read(result.profile);
    });
    this.#session.disconnect();
  }

  /** Returns the call tree between two readings of performance.now() as indented lines. Call it after stop(). */
  callsIn({ fromMs, toMs }: { readonly fromMs: number; readonly toMs: number }): string[] {
    const root: Call = { sampleCount: 0, callees: new Map() };
    for (const { atMs, stack } of this.#samples) {
      if (atMs < fromMs || atMs > toMs) continue;
      let call = root;
      call.sampleCount += 1;
      for (const name of stack) {
        const callee = call.callees.get(name) ?? { sampleCount: 0, callees: new Map() };
        call.callees.set(name, callee);
        callee.sampleCount += 1;
        call = callee;
      }
    }
    return linesOf(root, root.sampleCount);
  }

  /** Unlike Node's performance entries, the samples also show the collector's incremental work. */
  gcShareIn({ fromMs, toMs }: { readonly fromMs: number; readonly toMs: number }): number {
    const samples = this.#samples.filter(({ atMs }) => atMs >= fromMs && atMs <= toMs);
    return samples.filter(({ stack }) => stack[0] === '(garbage collector)').length / Math.max(1, samples.length);
  }

  #read({ nodes, startTime, samples = [], timeDeltas = [] }: Profiler.Profile): void {
    const stacks = new Map<number, readonly string[]>();
    // A node precedes its children.
    for (const { id, children = [], callFrame } of nodes) {
      const stack = [...(stacks.get(id) ?? []), ...namesOf(callFrame, { isLeaf: children.length === 0 })];
      for (const each of [id, ...children]) stacks.set(each, stack);
    }
    // The profile counts in µs on the clock of process.hrtime().
    let atMs = startTime / 1e3 - Number(process.hrtime.bigint()) / 1e6 + performance.now();
    for (const [index, id] of samples.entries()) {
      atMs += timeDeltas[index]! / 1e3;
      const stack = stacks.get(id) ?? [];
      if (stack[0] !== '(idle)') this.#samples.push({ atMs, stack });
    }
  }
}

/** Returns a frame's name for the call tree. It omits Node's internal frames unless they are leaves. */
function namesOf(
  { functionName, url }: Profiler.ProfileNode['callFrame'],
  { isLeaf }: { readonly isLeaf: boolean },
): string[] {
  if (!isLeaf && (url === '' || url.startsWith('node:'))) return [];
  return [url === '' ? functionName : `${parse(url).name}:${functionName}`];
}

/** A chain of functions with the same share takes one line. */
function linesOf({ callees }: Call, totalCount: number): string[] {
  const shown = [...callees].filter(([, { sampleCount }]) => sampleCount >= SHARE_MIN * totalCount);
  return shown
    .sort(([, one], [, other]) => other.sampleCount - one.sampleCount)
    .flatMap(([name, call]) => {
      const share = `${Math.round((100 * call.sampleCount) / totalCount)}% `;
      const [first, ...rest] = linesOf(call, totalCount);
      if (first?.startsWith(share)) return [`${share}${name} > ${first.slice(share.length)}`, ...rest];
      return [`${share}${name}`, ...(first === undefined ? [] : [first, ...rest]).map((line) => `  ${line}`)];
    });
}
