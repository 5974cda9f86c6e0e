import type { Seqctl } from '../harness/releases/seqctl.ts';

/** What of a cluster must be the same whichever version has opened its data. */
export interface ClusterView {
  readonly clusterId: unknown;
  readonly members: readonly unknown[];
  /** Of sections that are pinned: nothing else keeps a section where it is over a restart. */
  readonly pinned: readonly { readonly section: number; readonly alloc: string }[];
  readonly allocs: readonly string[];
  readonly policy: unknown;
  readonly lease: unknown;
  readonly sets: unknown;
}

/** One decision in the audit trail. */
export interface Decision {
  readonly number: string;
}

interface SectionRun {
  readonly firstSection: number;
  readonly lastSection: number;
  readonly alloc: string;
  readonly isPinned: boolean;
}

export async function viewOf(seqctl: Seqctl, endpoints: string): Promise<ClusterView> {
  const { clusterId, members } = await seqctl.ok('member list', endpoints);
  const { sections } = await seqctl.ok('section list', endpoints);
  const { allocs } = await seqctl.ok('alloc list', endpoints);
  const { policy } = await seqctl.ok('policy show', endpoints);
  const { lease } = await seqctl.ok('lease show', endpoints);
  const { version, home, sets } = await seqctl.ok('set list', endpoints);
  return {
    clusterId,
    // Who leads is no part of the data.
    members: (members as Readonly<Record<string, unknown>>[]).map(
      ({ name, id, wantsVote, peerAddress, address, nodeUuid }) => ({
        name,
        id,
        wantsVote,
        peerAddress,
        address,
        nodeUuid,
      }),
    ),
    pinned: (sections as SectionRun[])
      .filter(({ isPinned }) => isPinned)
      .flatMap(({ firstSection, lastSection, alloc }) =>
        Array.from({ length: lastSection - firstSection + 1 }, (_, at) => ({ section: firstSection + at, alloc })),
      ),
    allocs: (allocs as { readonly name: string }[]).map(({ name }) => name).sort(),
    policy,
    lease,
    sets: { version, home, sets },
  };
}

/** The audit trail, oldest first. */
export async function decisionsOf(seqctl: Seqctl, endpoints: string): Promise<readonly Decision[]> {
  const { records } = await seqctl.ok('arbiter history --limit 500', endpoints);
  return [...(records as Decision[])].sort((one, other) => Number(BigInt(one.number) - BigInt(other.number)));
}
