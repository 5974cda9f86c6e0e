import { type ChildProcess, spawn } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { sleep, systemClock } from '../../../src/base/clock.ts';
import { SeqError } from '../../../src/base/errors.ts';
import { systemRandom } from '../../../src/base/random.ts';
import { childEventText } from '../../../src/cli/dev/dev.ts';
import { layOut } from '../../../src/cli/dev/layout.ts';
import { Child, type ChildEvent, type ChildSpec, Supervisor } from '../../../src/daemon/supervisor.ts';
import { run } from '../../harness/fixtures/store.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

/** Stands in for a node: ready at once, notes its end; a config file with 'refuse' in it makes it fail instead. */
const PROGRAM = `
import { appendFileSync, readFileSync } from 'node:fs';
import { basename } from 'node:path';
const config = process.argv[4];
if (readFileSync(config, 'utf8') === 'refuse') { console.error('error: this node refuses'); process.exit(2); }
process.on('message', ({ type }) => {
  if (type === 'removed') process.exit(5);
  if (type === 'hang up') { process.removeAllListeners('disconnect'); process.disconnect();
    setInterval(() => {}, 1000); }
  if (type === 'stop') { appendFileSync(process.argv[1] + '.ends', basename(config) + '\\n');
    process.exit(0); } });
process.on('disconnect', () => process.exit(1));
appendFileSync(process.argv[1] + '.runs', [basename(config), process.env.SEQSVR_INCARNATION].join(' ') + '\\n');
process.send({ type: 'ready', address: 'x' });
console.error(process.env.SEQSVR_SUPERVISED, process.argv.slice(2, 4).join(' '));
`;

describe('supervisor', () => {
  let folder = '';
  let program = '';
  let supervisor: Supervisor | undefined;
  let events: ChildEvent[] = [];
  let processes: ChildProcess[] = [];
  let pids: readonly number[] = [];
  let heard: () => void = () => undefined;

  beforeEach(() => {
    folder = temporaryFolder();
    program = join(folder, 'program.mjs');
    writeFileSync(program, PROGRAM);
    events = [];
    processes = [];
  });
  afterEach(async () => {
    supervisor?.killAll();
    // Whatever the supervisor believes of them.
    for (const started of processes) started.kill('SIGKILL');
    await supervisor?.stop();
  });

  function make(options: { readonly restart: boolean; readonly refusing?: string }): Supervisor {
    mkdirSync(join(folder, 'logs'));
    const specs: ChildSpec[] = layOut({ stores: 1, allocs: 2 }).map((node) => {
      const configFile = join(folder, node.name);
      writeFileSync(configFile, node.name === options.refusing ? 'refuse' : '');
      return { ...node, configFile, logFile: join(folder, 'logs', `${node.name}.log`) };
    });
    supervisor = new Supervisor({
      specs,
      program,
      restart: options.restart,
      clock: systemClock,
      random: systemRandom,
      spawn: (file, args, how) => {
        const started = spawn(file, args, how);
        processes.push(started);
        return started;
      },
      onPids: (now) => void (pids = now),
      observe: (event) => {
        events.push(event);
        heard();
      },
    });
    return supervisor;
  }

  /** Settles when `count` events were heard. */
  function eventsHeard(count: number): Promise<void> {
    return new Promise((resolve) => {
      heard = () => (events.length >= count ? resolve() : undefined);
      heard();
    });
  }

  it('runs each node in a separate process with its config file and log file', async () => {
    const nodes = make({ restart: true });
    await nodes.start('store');
    expect(nodes.serving('alloc')).to.deep.equal([]);
    await nodes.start('alloc');
    const serving = [...nodes.serving('store'), ...nodes.serving('alloc')];
    expect(serving.map(({ spec }) => spec.name)).to.deep.equal(['store-1', 'alloc-1', 'alloc-2']);
    expect(new Set(serving.map(({ pid }) => pid)).size).to.equal(3);
    expect(pids).to.have.members(serving.map(({ pid }) => pid));
    await nodes.stop();
    expect(readFileSync(join(folder, 'logs', 'alloc-1.log'), 'utf8')).to.equal('1 start --config\n');
  });

  it('stops AllocSvrs before stores, so that they can release their sections', async () => {
    const nodes = make({ restart: true });
    await nodes.start('store');
    await nodes.start('alloc');
    await nodes.stop();
    const ends = readFileSync(`${program}.ends`, 'utf8').trim().split('\n');
    expect(ends.slice(0, 2).toSorted()).to.deep.equal(['alloc-1', 'alloc-2']);
    expect(ends.slice(2)).to.deep.equal(['store-1']);
    expect(events).to.deep.equal([]);
  });

  it('restarts a killed child with a new pid, and keeps its old log', async () => {
    const nodes = make({ restart: true });
    await nodes.start('alloc');
    const victim = nodes.serving('alloc')[0]!;
    victim.kill();
    await eventsHeard(2);
    expect(events.map(({ type, child }) => `${child.spec.name} ${type}`)).to.deep.equal([
      'alloc-1 gone',
      'alloc-1 ready',
    ]);
    expect(events[0]).to.deep.include({ how: 'was killed by SIGKILL', restartInMs: 200 });
    const next = nodes.serving('alloc')[0]!;
    expect(next.spec.name).to.equal('alloc-1');
    expect(next.pid).not.to.equal(victim.pid);
    expect(existsSync(`${victim.spec.logFile}.1`)).to.equal(true);
  });

  describe('the exit report of a child', () => {
    /** The incarnations that the children of one name were given, in the order of their runs. */
    function runsOf(name: string): string[] {
      const lines = readFileSync(`${program}.runs`, 'utf8').trim().split('\n');
      return lines.filter((line) => line.startsWith(`${name} `)).map((line) => line.slice(name.length + 1));
    }

    const gone = (): ChildEvent[] => events.filter(({ type }) => type === 'gone');

    it('carries the incarnation of the process that exited, which is unique per spawn', async () => {
      const nodes = make({ restart: true });
      await nodes.start('alloc');
      for (const heardCount of [2, 4]) {
        process.kill(nodes.serving('alloc')[0]!.pid, 'SIGKILL');
        await eventsHeard(heardCount);
      }
      const runs = runsOf('alloc-1');
      expect(new Set(runs).size).to.equal(3);
      expect(gone().map(({ child }) => child.incarnation)).to.deep.equal(runs.slice(0, 2));
    });

    it('is emitted only on process exit, not on an IPC disconnect or a failed signal', async () => {
      const nodes = make({ restart: true });
      await nodes.start('alloc');
      const [victim] = processes;
      const hungUp = once(victim!, 'disconnect');
      victim!.send({ type: 'hang up' });
      await hungUp;
      victim!.emit('error', new Error('kill EPERM'));
      await sleep(systemClock, 100);
      expect(events).to.deep.equal([]);
      expect(process.kill(victim!.pid!, 0)).to.equal(true);
      process.kill(victim!.pid!, 'SIGKILL');
      await eventsHeard(1);
      expect(gone().map(({ child }) => child.spec.name)).to.deep.equal(['alloc-1']);
    });

    it('has pid 0 when the spawn failed', async () => {
      const spec = { name: 'x', role: 'alloc', id: 1, configFile: 'x', logFile: undefined } as const;
      const child = new Child({
        spec,
        program,
        incarnation: run('x').incarnation,
        spawn: (_file, args, how) => spawn('/nowhere/node', args, how),
      });
      expect(await child.exited).to.match(/could not be started/);
      expect(child.pid).to.equal(0);
    });
  });

  it('does not restart a child that exits with 5, such as a removed store', async () => {
    const nodes = make({ restart: true });
    await nodes.start('store');
    processes[0]!.send({ type: 'removed' });
    await eventsHeard(1);
    expect(events[0]).to.deep.include({ type: 'gone', how: 'ended with exit code 5', restartInMs: undefined });
    expect(childEventText(events[0]!)).to.include('it stays down (it must not run again, as its log says)');
  });

  it('does not restart a killed child with restart: false', async () => {
    const nodes = make({ restart: false });
    await nodes.start('alloc');
    process.kill(nodes.serving('alloc')[1]!.pid, 'SIGKILL');
    await eventsHeard(1);
    expect(events[0]).to.deep.include({ type: 'gone', restartInMs: undefined });
    const before = pids;
    await sleep(systemClock, 50);
    expect(pids).to.equal(before);
    expect(nodes.serving('alloc').map(({ spec }) => spec.name)).to.deep.equal(['alloc-1']);
  });

  it('start rejects with UNAVAILABLE and the name and log tail of a child that fails to start', async () => {
    const error = await make({ restart: true, refusing: 'alloc-2' })
      .start('alloc')
      .then(
        () => undefined,
        (thrown: unknown) => thrown,
      );
    expect(SeqError.is(error, 'UNAVAILABLE')).to.equal(true);
    expect((error as SeqError).message)
      .to.include('alloc-2 ended with exit code 2')
      .and.to.include('this node refuses');
  });

  it('start rejects with CLOSED after stop', async () => {
    const nodes = make({ restart: true });
    await nodes.stop();
    const error = await nodes.start('alloc').catch((thrown: unknown) => thrown);
    expect(SeqError.is(error, 'CLOSED')).to.equal(true);
  });
});

describe('restart backoff of the supervisor', () => {
  it('stays at 200 ms if the child runs for a minute between crashes', async () => {
    expect(await restartDelaysAfter([60_000, 60_000, 60_000])).to.deep.equal([200, 200, 200]);
  });

  it('doubles in a crash loop that follows a long run, and resets after another long run', async () => {
    expect(await restartDelaysAfter([60_000, 10, 10, 10, 60_000])).to.deep.equal([200, 400, 800, 1_600, 200]);
  });

  async function restartDelaysAfter(lifetimesMs: readonly number[]): Promise<(number | undefined)[]> {
    const clock = new VirtualClock();
    const started: EventEmitter[] = [];
    const waits: (number | undefined)[] = [];
    const supervisor = new Supervisor({
      specs: [{ name: 'alloc-1', role: 'alloc', configFile: 'alloc-1.yaml' } as ChildSpec],
      program: 'program.mjs',
      restart: true,
      clock,
      random: systemRandom,
      spawn: () => {
        const child = Object.assign(new EventEmitter(), { pid: 1, exitCode: 1, connected: false, kill: () => true });
        started.push(child);
        return child as unknown as ChildProcess;
      },
      onPids: () => undefined,
      observe: (event) => event.type === 'gone' && waits.push(event.restartInMs),
    });
    void supervisor.startWithoutDeadline('alloc');
    for (const lifetimeMs of lifetimesMs) {
      await clock.elapse(lifetimeMs);
      started.at(-1)?.emit('exit', 1, null);
      await clock.elapse(0);
      await clock.elapse(waits.at(-1)!);
      expect(started).to.have.length(waits.length + 1);
    }
    supervisor.killAll();
    return waits;
  }
});
