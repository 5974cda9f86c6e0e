import { systemClock } from '../../base/clock.js';
import { ERRORS, optional, SeqError } from '../../base/errors.js';
import { memberNamed } from '../../model/member-checks.js';
import type { Policy } from '../../model/policy.js';
import { NO_SETS, type SetMap } from '../../model/sets.js';
import { policyFromWire, policyToWire, setMapFromWire } from '../../rpc/codec/model.js';
import {
  AdminServiceService as Admin,
  type GetStatusResponse,
  type ListMembersResponse,
  type StoreMember,
} from '../../rpc/gen/seqsvr/v1/admin.js';
import {
  type GetArbiterResponse,
  type ListSectionsResponse,
  PlacementServiceService as Placement,
} from '../../rpc/gen/seqsvr/v1/placement.js';
import type { ConnectionArgs } from './connection.js';
import { withPool } from './inspect.js';
import { bestOf, StoreFinder } from '../../admin/store-finder.js';
import type { Streams } from '../print/terminal.js';

const POLL_EVERY_MS = 250;
/** Without --timeout, a store may take this long to start. A mistyped address should not block for five minutes. */
const START_WAIT_DEFAULT_MS = 15_000;

/** Runs `work` in a session with the stores of a set. The command's timeout starts here. */
export async function withSession<Result>(
  args: ConnectionArgs,
  streams: Streams,
  work: (session: StoreSession) => Promise<Result>,
): Promise<Result> {
  return withPool(args, async (pool) => {
    const finder = new StoreFinder({ ...args, pool, clock: systemClock });
    return work(new StoreSession(finder, streams, args.isTimeoutGiven ? args.timeoutMs : undefined));
  });
}

/** Lets a command read and change the membership through the leader, and wait for changes to complete. */
export class StoreSession {
  readonly finder: StoreFinder;
  readonly #voices: Streams;
  readonly #startWaitMs: number;
  #lastMessage = '';

  constructor(finder: StoreFinder, streams: Streams, startWaitMs = START_WAIT_DEFAULT_MS) {
    this.#startWaitMs = startWaitMs;
    this.finder = finder;
    this.#voices = streams;
  }

  /** Returns the ID of the endpoints' cluster. Throws UNAVAILABLE if no responding store is a member. */
  async clusterId(): Promise<string> {
    const clusterId = bestOf(await this.finder.search())?.status.clusterId;
    if (clusterId === undefined)
      throw new SeqError('UNAVAILABLE', 'no store that answers is a member of a cluster', { definite: true });
    return clusterId;
  }

  /** Lists the members with a quorum read, so the result includes all earlier changes. */
  list(): Promise<ListMembersResponse> {
    return this.finder.callLeader((channel, options) => channel.call(Admin.listMembers, { confirm: true }, options));
  }

  /** Finds a member by name, preferring the old member to its replacement. Throws INVALID_ARGUMENT if there is none. */
  async member(name: string): Promise<StoreMember> {
    return memberNamed((await this.list()).members, name);
  }

  /**
   * Waits for the status of a store that may still be starting, or whose name may not resolve yet. Throws UNAVAILABLE,
   * with the message that `describe` makes, at the timeout or after an error that waiting cannot cure.
   */
  async awaitStatus(address: string, describe: (reason: string) => string): Promise<GetStatusResponse> {
    // An attempt that is cut short would hide the real error behind a timeout.
    const reservedMs = Math.max(2 * POLL_EVERY_MS, this.finder.leftMs - this.#startWaitMs);
    for (;;) {
      const { status, error, code = 'UNAVAILABLE', connectionFault } = await this.finder.answerAt(address);
      if (status !== undefined) return status;
      if (!ERRORS[code].retryable || this.finder.leftMs <= reservedMs)
        throw new SeqError('UNAVAILABLE', describe(error), {
          definite: true,
          ...optional('connectionFault', connectionFault),
        });
      this.progress(`waiting for a store at ${address}`);
      await this.finder.pause(POLL_EVERY_MS);
    }
  }

  /**
   * Sends a change to the leader. If the reply is lost, `isDone` checks the confirmed member list, and a change that
   * was not applied is retried. Throws the leader's error, or the original error if retrying is not possible.
   */
  async change(
    send: Parameters<StoreFinder['callLeader']>[0],
    isDone: (members: readonly StoreMember[]) => boolean,
  ): Promise<void> {
    for (;;) {
      try {
        await this.finder.callLeader(send);
        return;
      } catch (error) {
        if (!SeqError.is(error) || error.definite || this.finder.leftMs === 0) throw error;
        const isApplied = await this.list().then(
          ({ members }) => isDone(members),
          // If the list is unavailable too, report the original error.
          () => undefined,
        );
        if (isApplied === true) return;
        if (isApplied === undefined) throw error;
        if (!error.retryable) throw error;
        await this.finder.pause(POLL_EVERY_MS);
      }
    }
  }

  /** Polls the confirmed member list until `state` returns `undefined`. See pollUntil(). */
  until(goal: string, state: (members: readonly StoreMember[]) => string | undefined): Promise<void> {
    return this.pollUntil(goal, async () => state((await this.list()).members));
  }

  /**
   * Calls `poll` until it returns `undefined`, and shows its other results as progress. Throws TIMEOUT with the last
   * result. That error is definite, because the change has already been accepted.
   */
  async pollUntil(goal: string, poll: () => Promise<string | undefined>, everyMs = POLL_EVERY_MS): Promise<void> {
    let message = 'no response yet';
    while (this.finder.leftMs > 0) {
      try {
        const now = await poll();
        if (now === undefined) return;
        message = now;
        this.progress(now);
      } catch (error) {
        // Keep waiting through a leader change, which happens when the leader itself is removed.
        if (!SeqError.is(error) || !error.retryable) throw error;
        message = error.message;
      }
      await this.finder.pause(everyMs);
    }
    throw new SeqError(
      'TIMEOUT',
      `the change was made, but ${goal} did not finish in time: ${message}; it continues in the background`,
      {
        definite: true,
      },
    );
  }

  /** Prints a progress message if it is new and stderr is a terminal. */
  progress(message: string): void {
    if (message === this.#lastMessage || !this.#voices.terminal.isWatched) return;
    this.#lastMessage = message;
    this.#voices.output.talk(message);
  }
}

export function fetchArbiter(finder: StoreFinder): Promise<GetArbiterResponse> {
  return finder.callLeader((channel, options) => channel.call(Placement.getArbiter, {}, options));
}

/**
 * Lists the sections of one AllocSvr, or by default all sections. A long list is read in pages, and has the last one's
 * version.
 */
export async function fetchSections(finder: StoreFinder, allocId = ''): Promise<ListSectionsResponse> {
  const pages: ListSectionsResponse['sections'][] = [];
  for (let firstSection = 0; ; ) {
    const request = { allocId, firstSection };
    const { nextSection = 0, ...page } = await finder.callLeader((channel, options) =>
      channel.call(Placement.listSections, request, options),
    );
    pages.push(page.sections);
    if (nextSection <= firstSection) return { ...page, sections: pages.flat() };
    firstSection = nextSection;
  }
}

/** Returns the committed policy. */
export async function setPolicy(finder: StoreFinder, policy: Policy, reason: string): Promise<Policy> {
  const request = { policy: policyToWire(policy), reason };
  const answer = await finder.callLeader((channel, options) => channel.call(Placement.setPolicy, request, options));
  return policyFromWire(answer.policy);
}

/** Fetches the set map from the leader. Version 0 means that there is no map. */
export async function fetchSetMap(finder: StoreFinder): Promise<SetMap> {
  const { sets } = await finder.callLeader((channel, options) => channel.call(Placement.getSets, {}, options));
  return sets === undefined || sets.version === 0n ? NO_SETS : setMapFromWire(sets);
}
