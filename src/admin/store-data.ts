import { BUMP_MAX } from '../model/jump.ts';
import type { StoreStatus } from '../rpc/gen/seqsvr/v1/admin.ts';

/** A voting member, as the status has found it. */
export interface Voter {
  readonly name: string;
  /** `undefined` if it did not answer. */
  readonly store: StoreStatus | undefined;
  /** Whether it is empty or quarantined. */
  readonly isLost: boolean;
}

/** A fault in the stores' data, which explains other problems and must be dealt with before them. */
export interface DataFault {
  readonly problem: string;
  /** `undefined` while a store that does not answer may change the advice. */
  readonly step: { readonly command: string; readonly why: string } | undefined;
}

/** Returns the faults that replacing a member cannot repair, the most urgent first. */
export function dataFaultsOf(voters: readonly Voter[], known: StoreStatus | undefined): DataFault[] {
  return [newerDataOf(voters, known), lostMajorityOf(voters)].filter((fault) => fault !== undefined);
}

/**
 * Finds stores whose numbers the cluster may repeat (allocation rule 48). The bump is their highest ceiling, which is
 * enough for every counter and any snapshot.
 */
function newerDataOf(voters: readonly Voter[], known: StoreStatus | undefined): DataFault | undefined {
  const ceilingOf = ({ store }: Voter): bigint => store?.quarantine?.highestCeiling ?? 0n;
  const newer = voters.filter((voter) => ceilingOf(voter) > (known?.liftedBy ?? 0n));
  if (newer.length === 0) return undefined;
  const highest = newer.map(ceilingOf).reduce((most, ceiling) => (ceiling > most ? ceiling : most));
  const names = namesOf(newer);
  const has = newer.length === 1 ? 'has' : 'have';
  const aim =
    highest > BUMP_MAX
      ? `with the data of ${names}, against which it checks the size of the jump`
      : 'to end the repeats';
  return {
    problem: `numbers may repeat: ${names} ${has} newer data than the cluster, with counters up to ${highest}`,
    step: {
      command: `seqctl snapshot restore FILE --bump ${highest > BUMP_MAX ? 'auto' : highest}`,
      why: `before you replace ${names}, ${aim} ${seeManual('A store with newer data')}`,
    },
  };
}

function lostMajorityOf(voters: readonly Voter[]): DataFault | undefined {
  const [lost, others] = [voters.filter(({ isLost }) => isLost), voters.filter(({ isLost }) => !isLost)];
  if (lost.length === 0 || others.length > voters.length / 2) return undefined;
  const names = namesOf(lost);
  const has = lost.length === 1 ? 'has' : 'have';
  const problem = `${names} ${has} no data that the cluster can use, so it has no quorum`;
  if (others.some(({ store }) => store === undefined)) return { problem, step: undefined };
  const lastIndexOf = ({ store }: Voter): number => Number(store?.lastIndex);
  const [survivor] = others.sort((one, other) => lastIndexOf(other) - lastIndexOf(one));
  const unless = `unless you can bring back the data of ${names}`;
  const step =
    survivor === undefined
      ? { command: 'seqctl snapshot restore FILE --bump auto', why: `${unless} ${seeManual('Stores started empty')}` }
      : {
          command: 'seqsvr store recover --force-new-cluster --config FILE',
          why: `on the machine of ${survivor.name}, ${unless} ${seeManual('Lost majority (quorum loss)')}`,
        };
  return { problem, step };
}

function namesOf(voters: readonly Voter[]): string {
  return voters.map(({ name }) => name).join(' and ');
}

function seeManual(heading: string): string {
  return `(see "${heading}" in docs/operations/recovery.md)`;
}
