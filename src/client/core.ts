import { Canceller, type CancelSignal } from '../base/cancellation.ts';
import { systemClock } from '../base/clock.ts';
import type { SeqError } from '../base/errors.ts';
import { Timetable } from '../base/timetable.ts';
import { sumUnderWay, type UnderWay } from '../base/under-way.ts';
import type { Operation, OperationOf, OperationType, Result, Results } from '../model/operation.ts';
import type { RoutingTable } from '../model/routing.ts';
import type { Version } from '../model/version.ts';
import { Calls } from './calls.ts';
import { type Counter, CounterHandle, type CounterHost } from './counter.ts';
import { DelayWarnings } from './delay-warnings.ts';
import { closedError, StartupWarning } from './errors.ts';
import { Emitter, type SeqClientEvents } from './events.ts';
import { IdleTimer } from './idle-timer.ts';
import { ClientStats, type SeqClientMetrics } from './metrics.ts';
import type { CallTerms, ClientConfig, WaitListener } from './options.ts';
import { SetConnections } from './routing/set.ts';
import type { Target } from './routing/table.ts';
import { OrderChecker } from './order-checker.ts';
import { Reader } from './reading/reader.ts';
import { withTracked } from './reading/stable-tracker.ts';
import { resultOp, stabilityOp } from './transport/operations.ts';
import type { Items } from './transport/request.ts';
import { Subscriptions } from './transport/watch.ts';
import { LateCommit } from './writing/late-commit.ts';
import { Writer } from './writing/writer.ts';

/** The conditions of an operation. Its floor is part of the operation itself. */
export type OperationTerms = Omit<CallTerms, 'floor' | 'span'>;

/** Tells whether another connection sees a record. See SeqClientOptions.isVisible. */
export type VisibilityCheck = (counter: Counter, seq: bigint) => boolean | PromiseLike<boolean>;

/**
 * What lies beneath the public API: the connections, calls and subscriptions of one client. SeqClient wraps it for
 * applications. A gateway calls it directly, because it has checked its operations and needs the owners' own results.
 */
export class ClientCore implements CounterHost {
  readonly config: ClientConfig;
  readonly events = new Emitter<SeqClientEvents>();
  readonly sets: SetConnections;
  readonly calls: Calls;
  readonly subscriptions: Subscriptions;
  readonly writer: Writer<Counter>;
  readonly reader: Reader;
  readonly delays: DelayWarnings;
  readonly #isVisible: VisibilityCheck | undefined;
  readonly #warning: StartupWarning;
  readonly #stats = new ClientStats();
  /** Carries the last settles while close() waits for running writes. */
  readonly #closingCalls: Calls;
  readonly #closing = new Canceller();
  readonly #idle = new IdleTimer({
    isBusy: () => Object.values(this.underWay).some((count) => count > 0),
    disconnect: () => this.sets.all.forEach((connection) => connection.disconnect()),
  });
  #closed: Promise<void> | undefined;

  constructor(config: ClientConfig, isVisible?: VisibilityCheck) {
    this.#isVisible = isVisible;
    this.config = config;
    this.#warning = new StartupWarning(config.clock, config.onWarning);
    this.delays = new DelayWarnings(config.clock, config.onWarning);
    // A gateway keeps its connections, and a simulated client must not depend on real time.
    const mayDisconnect = !config.isShared && config.clock === systemClock;
    const events = {
      onUse: () => mayDisconnect && this.#idle.noteUse(),
      onTable: ({ version }: RoutingTable, previous: Version) => {
        this.#warning.cancel();
        this.subscriptions.onTable();
        this.events.emit('route', { version, previous });
      },
      onEndpoint: (address: string, error: SeqError | undefined) => {
        if (error !== undefined) this.#warning.onFailure(error);
        this.events.emit('endpoint', { address, state: error === undefined ? 'answering' : 'failing', error });
      },
    };
    this.sets = new SetConnections(config, events, {
      stats: this.#stats,
      orderChecker: this.#createOrderChecker(config.auditedUids),
    });
    this.calls = new Calls(config, this.sets, this.#stats);
    this.#closingCalls = new Calls(config, this.sets, this.#stats);
    this.subscriptions = new Subscriptions(this.sets, config);
    this.writer = this.newWriter();
    this.reader = this.#createReader();
  }

  get closing(): CancelSignal {
    return this.#closing;
  }

  get isClosed(): boolean {
    return this.#closing.aborted;
  }

  /**
   * Has the counter's owner perform a checked operation, through any takeover, and returns the owner's result. Never
   * throws, and rejects like the methods of a Counter. A `stable` does not wait for news.
   */
  perform<Type extends OperationType>(
    operation: OperationOf<Type, Target>,
    terms: OperationTerms,
  ): Promise<Results[Type]>;
  perform(operation: Operation<Target>, given: OperationTerms): Promise<Result> {
    const { timeoutMs, signal, strict, requestedBy, onWait } = given;
    const { counter } = operation;
    const floor = 'floor' in operation && operation.floor > 0n ? operation.floor : undefined;
    const terms = { timeoutMs, signal, strict, floor, onWait };
    if (operation.type === 'advance') return this.calls.advance(counter, operation.to, { ...terms, requestedBy });
    if (operation.type === 'stable') {
      const { after } = operation;
      return this.reader.ask(counter, after, terms).then(({ answer, tracker }) => withTracked(answer, tracker, after));
    }
    const op = resultOp(operation);
    return this.calls.send(counter, op, terms);
  }

  /** Does perform() for a `next` of each of 1 to 1,000 valid keys, with one promise. Rejects only for a bug. */
  nextOfEach(keys: readonly string[], { timeoutMs, signal, strict, onWait }: OperationTerms): Promise<Items> {
    return this.calls.each(keys, { timeoutMs, signal, strict, floor: undefined, onWait });
  }

  /** Returns a further writer. Its ids say nothing about those of another, and close() does not wait for it. */
  newWriter(onWait?: WaitListener): Writer<Counter> {
    const { clock, random, onWarning, allowCapitalUuids } = this.config;
    const isVisible = this.#isVisible;
    const handleOf = (target: Target): Counter => new CounterHandle(this, target);
    return new Writer({
      handleOf,
      lateCommitOf: (facts) => new LateCommit(facts),
      clock,
      random,
      allowCapitalUuids,
      onWarning,
      delays: this.delays,
      isVisible: isVisible && (({ target, seq }) => isVisible(handleOf(target), seq)),
      closing: this.#closing,
      calls: onWait === undefined ? this.calls : this.calls.reportingTo(onWait),
      waitingCount: () => this.calls.waitingCount,
      closingCalls: this.#closingCalls,
    });
  }

  metrics(): SeqClientMetrics {
    const { all } = this.sets;
    return {
      ...this.#stats.read(),
      routeRefreshes: all.reduce((sum, { refreshCount }) => sum + refreshCount, 0),
      endpoints: all.flatMap((connection) =>
        connection.cache.addresses().map((address) => ({ address, isUp: !connection.health.isFailing(address) })),
      ),
      inFlight: this.calls.inFlightCount,
    };
  }

  get underWay(): UnderWay {
    return sumUnderWay([
      { calls: this.calls.inFlightCount },
      this.subscriptions.underWay,
      this.writer.underWay,
      ...this.sets.all.map((connection): UnderWay => connection.underWay),
    ]);
  }

  /** See SeqClient.close(). */
  close(): Promise<void> {
    if (this.isClosed) return this.#closed ?? Promise.resolve();
    this.events.emit('closed', { callsCutCount: this.calls.inFlightCount });
    this.calls.close();
    this.#idle.stop();
    this.#warning.cancel();
    this.#closing.abort(closedError());
    this.subscriptions.close();
    for (const { attempts } of this.sets.all) attempts.close(closedError());
    this.#closed = new Promise((resolve) => {
      this.writer.drain(() => {
        this.#closingCalls.close();
        this.sets.close();
        resolve();
      });
    });
    return this.#closed;
  }

  #createOrderChecker(uidCount: number): OrderChecker | undefined {
    if (uidCount === 0) return undefined;
    return new OrderChecker({
      uidCount,
      onViolation: (violation) => {
        this.#stats.violationCount += 1;
        this.events.emit('monotonicityViolation', violation);
      },
    });
  }

  #createReader(): Reader {
    const { clock } = this.config;
    return new Reader({
      timetable: new Timetable(this.config.clock),
      clock,
      closing: this.#closing,
      ask: (target, terms) => {
        const op = stabilityOp();
        return this.calls.ask(target, op, terms);
      },
      termsOf: (options) => this.calls.termsOf('current', options),
      subscriptions: this.subscriptions,
      onCursorAhead: ({ target, ...rest }) =>
        this.events.emit('cursorAhead', { counter: new CounterHandle(this, target), ...rest }),
    });
  }
}
