import { invalid, SeqError } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { reasonFor } from '../../model/audit-reason.ts';
import { type AllocId, parseAllocId } from '../../model/ids.ts';
import { policyFromWire } from '../../rpc/codec/model.ts';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { removeAlloc } from '../alloc/removal.ts';
import { drainProgress, setDraining } from '../alloc/command.ts';
import { memberAdd } from '../member/command.ts';
import type { ConnectionArgs } from '../connect/connection.ts';
import { Settings } from '../connect/contexts.ts';
import { allocAddressFor, parseHost } from '../init/configs.ts';
import { memberReplace } from '../member/replace.ts';
import { storeOf } from '../member/target.ts';
import { fetchArbiter, setPolicy, type ClusterSession, withSession } from '../connect/session.ts';
import { confirm, printDryRun, type Streams } from '../print/terminal.ts';
import { warnOfTokens } from './tokens.ts';

interface AddArgs extends ConnectionArgs {
  readonly host: string;
  /** The machine that leaves. A new store at a member's address replaces that member without it. */
  readonly replaces: string | undefined;
  /** The value of --context. */
  readonly context: string | undefined;
  readonly isConfirmed: boolean;
  readonly isDryRun: boolean;
}

/** `seqctl host add HOST` adds both nodes of a machine. A repeated command resumes where the previous one stopped. */
export function hostAdd(args: AddArgs, streams: Streams): Promise<number> {
  const address = parseHost(args.host);
  const oldAddress = parseHost(args.replaces ?? args.host);
  return withSession(args, async (session) => {
    const notRunning = (why: string): string =>
      `${args.host} does not answer (${why}): install its bundle first, and read its log`;
    const { members } = await session.list();
    const status = await session.awaitStatus(address, notRunning);
    const { nodeUuid } = storeOf(status, address);
    const old = members.find((member) => member.address === oldAddress && member.nodeUuid !== nodeUuid);
    if (args.replaces !== undefined && old === undefined && members.every((member) => member.nodeUuid !== nodeUuid))
      throw invalid(`--replaces must be one of ${members.map((one) => one.address).join(', ')}, got ${oldAddress}`);
    const by = { name: status.name, address };
    const updateContext = (): void => {
      const endpoints = [...new Set([...args.endpoints.filter((endpoint) => endpoint !== oldAddress), address])];
      if (new Settings(args.context).replaceEndpoints({ from: args.endpoints, to: endpoints }))
        streams.output.talk(`your context now names ${endpoints.join(', ')}`);
    };
    const changeVoters = (isDryRun: boolean, to: Streams): Promise<number> =>
      old === undefined
        ? memberAdd({ ...args, ...by, isLearner: false, waits: true, isDryRun, updateContext }, to)
        : memberReplace({ ...args, name: old.name, by, isConfirmed: true, waits: true, isDryRun, updateContext }, to);
    const joining = parseAllocId((await session.awaitStatus(allocAddressFor(address), notRunning)).name);
    // The checks of a dry run come first, so that a refused store leaves the AllocSvrs as they are.
    await changeVoters(true, { ...streams, output: { ...streams.output, out: () => undefined } });
    if (args.isDryRun) {
      const removal = args.replaces === undefined && old === undefined ? '' : `; the old nodes at ${oldAddress} leave`;
      const change = `${by.name} ends up as a voter and, under primary-standby, ${joining} as a standby${removal}`;
      return printDryRun(streams, args, { command: 'host add', change });
    }
    if (old !== undefined) {
      const consequence = `this permanently replaces ${old.name} and its AllocSvr: their data cannot be used again`;
      await confirm({ consequence, word: old.name, isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
    }

    const reason = reasonFor(`add host ${args.host}`, '');
    const allocs = await awaitRegistration(session, joining);
    const oldAlloc = allocs.find((alloc) => alloc.address === allocAddressFor(oldAddress) && alloc.id !== joining);
    const leaving = oldAlloc && parseAllocId(oldAlloc.id);
    await updateStandbys(session, { joining, reason });
    if (leaving !== undefined && oldAlloc?.state !== 'gone') {
      await setDraining(session, { name: leaving, isOver: false, reason });
      await session.pollUntil('the drain', async () => drainProgress(await fetchArbiter(session.finder), leaving));
    }
    await changeVoters(false, streams);
    if (leaving !== undefined) {
      await removeAlloc(session.finder, { name: leaving, note: `replaced by ${args.host}` });
      await updateStandbys(session, { joining, leaving, reason });
    }
    await warnOfTokens({ ...args, endpoints: [address] }, streams.output);
    return EXIT.ok;
  });
}

/** Returns all AllocSvrs, also those that have stopped, once `name` runs. Throws UNAVAILABLE at the timeout. */
function awaitRegistration({ finder }: ClusterSession, name: AllocId) {
  return finder.callLeader(async (channel, options) => {
    const { allocs } = await channel.call(Placement.getArbiter, {}, options);
    if (allocs.some(({ id, state }) => id === name && state !== 'gone')) return allocs;
    throw new SeqError('UNAVAILABLE', `${name} has not registered with the stores: see its log`, { definite: true });
  });
}

/** Changes nothing under the policy `balanced`. */
async function updateStandbys(
  { finder }: ClusterSession,
  { joining, leaving, reason }: { readonly joining: AllocId; readonly leaving?: AllocId; readonly reason: string },
): Promise<void> {
  const policy = policyFromWire((await fetchArbiter(finder)).policy);
  const standbys = [...new Set([...policy.standbys, joining])].filter((id) => id !== leaving);
  if (policy.placement === 'primary-standby') await setPolicy(finder, { ...policy, standbys }, reason);
}
