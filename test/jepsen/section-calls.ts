import { systemClock } from '../../src/base/clock.ts';
import { refusalOf, SeqError } from '../../src/base/errors.ts';
import { NEWEST_LEVEL } from '../../src/model/cluster-level.ts';
import { ChannelPool } from '../../src/rpc/client/channel-pool.ts';
import { callerVersionFromWire } from '../../src/rpc/codec/model.ts';
import type { Version } from '../../src/rpc/gen/seqsvr/v1/common.ts';
import { PlacementServiceService as Placement, type SectionView } from '../../src/rpc/gen/seqsvr/v1/placement.ts';
import { RouteServiceService as Route } from '../../src/rpc/gen/seqsvr/v1/seq.ts';
import { StoreServiceService as Store } from '../../src/rpc/gen/seqsvr/v1/store.ts';
import type { Caller } from '../../src/store/client/client.ts';
import type { RoutingRead } from '../harness/history/routing-reads.ts';
import type { SectionCall, SectionInput, SectionOutput, SectionRecord } from '../harness/history/section-record.ts';

const ATTEMPT = { timeoutMs: 1_000 };

/** What a read has returned for an owned section. */
export interface Ownership {
  readonly section: number;
  readonly allocId: string;
  readonly record: SectionRecord;
}

export type Change = Extract<SectionInput, { readonly type: 'raise' | 'release' }>;

type SectionRange = Pick<SectionView, 'firstSection' | 'sectionCount' | 'allocId' | 'epoch' | 'base' | 'maxSeq'>;

/**
 * Calls the stores, and records the history of the first sections and of the routing version. Each call is ONE attempt
 * at one store, because a retry could hide a wrong answer. A failed read changes nothing, and is not recorded.
 */
export class SectionCalls {
  /** The calls of each section. */
  readonly histories: readonly SectionCall[][];
  readonly routingReads: RoutingRead[] = [];
  readonly #pool = new ChannelPool({ clock: systemClock });
  readonly #originNs = process.hrtime.bigint();
  #generation = 0n;

  constructor(sectionCount: number) {
    this.histories = Array.from({ length: sectionCount }, () => []);
  }

  nowNs(): number {
    return Number(process.hrtime.bigint() - this.#originNs);
  }

  /** Returns the owned sections, or undefined if the call failed. */
  async listSections(address: string): Promise<Ownership[] | undefined> {
    const invokedAt = this.nowNs();
    const reply = await this.#pool.to(address).call(Placement.listSections, { allocId: '' }, ATTEMPT).catch(refusalOf);
    if (reply instanceof SeqError) return undefined;
    this.#recordVersion(reply.version, { method: 'ListSections', isConfirmed: true, invokedAt });
    return this.#recordSections(reply.sections, invokedAt);
  }

  /** Returns the caller's sections, or undefined if the call failed. */
  async load(address: string, caller: Caller): Promise<Ownership[] | undefined> {
    const invokedAt = this.nowNs();
    const windowQuery = { since: undefined, firstBlock: 0, knownLevel: NEWEST_LEVEL };
    const reply = await this.#pool
      .to(address)
      .call(Store.load, { ...caller, windowQuery }, ATTEMPT)
      .catch(refusalOf);
    if (reply instanceof SeqError) return undefined;
    const { routing, windows } = reply.assignment!;
    this.#recordVersion(routing?.version, { method: 'Load', isConfirmed: true, invokedAt });
    const ranges = windows.map((window) => ({ ...window, allocId: caller.allocId }));
    return this.#recordSections(ranges, invokedAt);
  }

  async getRoute(address: string, { strict }: { readonly strict: boolean }): Promise<void> {
    const invokedAt = this.nowNs();
    const request = { setsVersion: 0n, strict };
    const reply = await this.#pool.to(address).call(Route.getRoute, request, ATTEMPT).catch(refusalOf);
    if (reply instanceof SeqError) return;
    const isConfirmed = strict && reply.unconfirmed !== true;
    this.#recordVersion(reply.routing?.version, { method: 'GetRoute', isConfirmed, invokedAt });
  }

  /** Raises or releases a section. Returns whether the outcome is known. */
  async change(address: string, target: Caller & { readonly section: number }, input: Change): Promise<boolean> {
    const invokedAt = this.nowNs();
    const result = await this.#send(address, target, input).catch(refusalOf);
    if (result instanceof SeqError && result.definite) return true;
    const output = result instanceof SeqError ? undefined : result;
    this.histories[target.section]!.push({ input, output, invokedAt, returnedAt: this.nowNs() });
    return output !== undefined;
  }

  close(): void {
    this.#pool.close();
  }

  async #send(
    address: string,
    { section, ...caller }: Caller & { readonly section: number },
    input: Change,
  ): Promise<SectionOutput> {
    const [channel, epoch] = [this.#pool.to(address), BigInt(input.epoch)];
    if (input.type === 'raise') {
      const raises = [{ section, epoch, to: input.to, ceilings: [] }];
      const { outcomes } = await channel.call(Store.raise, { ...caller, raises }, ATTEMPT);
      const { error, maxSeq } = outcomes[0]!;
      return error === undefined ? { type: 'raised', maxSeq } : { type: 'refused' };
    }
    const range = { firstSection: section, sectionCount: 1, epoch, trueMax: input.trueMax, digest: Buffer.alloc(0) };
    const request = { ...caller, generation: this.#generation, releases: [range] };
    const { releasedCount } = await channel.call(Store.release, request, ATTEMPT);
    return { type: releasedCount === 1 ? 'done' : 'refused' };
  }

  #recordVersion(version: Version | undefined, read: Omit<RoutingRead, 'version' | 'returnedAt'>): void {
    this.#generation = version?.generation ?? this.#generation;
    this.routingReads.push({ ...read, version: callerVersionFromWire(version), returnedAt: this.nowNs() });
  }

  #recordSections(ranges: readonly SectionRange[], invokedAt: number): Ownership[] {
    const returnedAt = this.nowNs();
    const owned: Ownership[] = [];
    for (const { firstSection, sectionCount, allocId, epoch, base, maxSeq } of ranges) {
      const record = { epoch: Number(epoch), base, maxSeq, isOwned: allocId !== '' };
      for (const [at, history] of this.histories.slice(firstSection, firstSection + sectionCount).entries()) {
        history.push({ input: { type: 'read' }, output: { type: 'record', record }, invokedAt, returnedAt });
        if (record.isOwned) owned.push({ section: firstSection + at, allocId, record });
      }
    }
    return owned;
  }
}
