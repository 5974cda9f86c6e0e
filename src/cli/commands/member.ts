import { writeFileSync } from 'node:fs';
import type { Argv } from 'yargs';
import { systemClock } from '../../base/clock.js';
import { hasCode, SeqError } from '../../base/errors.js';
import { readTextFile } from '../../base/text-file.js';
import { EXIT, RefusedError } from '../../daemon/exit.js';
import { isWildcard, splitAddress } from '../../model/address.js';
import { parseName } from '../../model/ids.js';
import {
  AdminServiceService as Admin,
  type GetStatusResponse,
  type StoreMember,
  type StoreStatus,
} from '../../rpc/gen/seqsvr/v1/admin.js';
import type { NodeAnswer } from '../../telemetry/cluster-health.js';
import { adminAddressOf, requestDebugPage, textOf } from '../admin-client.js';
import { asLeaf, type Choose, type CliCommand, defineCommand } from '../command.js';
import {
  type ConnectionArgs,
  type ConnectionFlags,
  DRY_RUN,
  parseConnection,
  WAIT,
  WAIT_DEFAULT,
  WAITING_OPTIONS,
  YES,
} from '../connection.js';
import { ATTEMPT_LIMIT_MS } from '../inspect.js';
import { type TableColumn, print, renderTable } from '../output.js';
import { type StoreSession, withSession } from '../session.js';
import { bestOf, leaderOf } from '../store-finder.js';
import { confirm, printDryRun, type Streams } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';
import { inspect } from './cluster.js';
import type { JoiningStore } from './init.js';

const NAME = { type: 'string', demandOption: true, describe: "Member name, as shown by 'member list'" } as const;

/** This many digits of a UUID distinguish the data directories of one set. */
const UUID_SHOWN = 8;

/** The polling interval while a store restarts to rejoin. */
const POLL_EVERY_MS = 250;
/** The time for finding the nodes whose config names a former member. */
const SEARCH_LIMIT_MS = 2_000;

/** `seqctl member ...` */
export function memberCommand(streams: Streams, choose: Choose): CliCommand {
  return defineCommand((command) => {
    const group = command.options(WAITING_OPTIONS);
    for (const add of [addList, addAdd, addPromote, addRemove, addReplace, addUpdate, addConfig])
      add(group, streams, choose);
    return group.example('$0 member add store-4 10.0.0.4:7071', 'Add a running StoreSvr to the cluster');
  });
}

function addList(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'list',
    'List all StoreSvrs with their roles and replication progress',
    (leaf) =>
      asLeaf(leaf)
        .options(WATCH_OPTIONS)
        .example('$0 member list -o json', 'List members as JSON (64-bit values are strings)'),
    (args) => choose(watching(args, streams, async (connection, buffered) => memberList(connection, buffered))),
  );
}

function addAdd(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'add <name> <addr>',
    "Add a StoreSvr that was started with 'join: true'; it becomes a voter once it has caught up",
    (leaf) =>
      asLeaf(leaf)
        .positional('name', { type: 'string', demandOption: true, describe: "The 'name' in the new member's config" })
        .positional('addr', {
          type: 'string',
          demandOption: true,
          describe: "The host:port at which its 'listen' port is reachable",
        })
        .option('learner', {
          type: 'boolean',
          default: false,
          describe: "Keep it a non-voting learner until 'member promote'",
        })
        .options({ wait: WAIT, 'dry-run': DRY_RUN })
        .example('$0 member add store-4 10.0.0.4:7071', 'Add store-4 and wait until it is a voter')
        .example('$0 member add store-4 10.0.0.4:7071 --learner', 'Add store-4 as a non-voting member'),
    (args) =>
      choose(async () => {
        const waits = args.wait && !args.learner;
        const options = {
          ...parseConnection(args, waits ? WAIT_DEFAULT : undefined),
          name: args.name,
          address: args.addr,
          isLearner: args.learner,
          isDryRun: args['dry-run'],
        };
        return memberAdd({ ...options, waits }, streams);
      }),
  );
}

function addPromote(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'promote <name>',
    'Promote a learner that has caught up to a voter',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .option('dry-run', DRY_RUN)
        .example('$0 member promote store-4', 'Promote a member that was added with --learner'),
    (args) =>
      choose(async () =>
        memberPromote({ ...parseConnection(args), name: args.name, isDryRun: args['dry-run'] }, streams),
      ),
  );
}

function addRemove(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'remove <name>',
    'Permanently remove a StoreSvr (exit code 5 if too few active voters would remain)',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .options({ wait: WAIT, yes: YES, 'dry-run': DRY_RUN })
        .example('$0 member remove store-4', 'Remove store-4 after confirmation')
        .example('$0 member remove store-4 --yes', 'Remove store-4 without confirmation'),
    (args) =>
      choose(async () => {
        const options = {
          ...parseConnection(args, args.wait ? WAIT_DEFAULT : undefined),
          name: args.name,
          waits: args.wait,
          isDryRun: args['dry-run'],
        };
        return memberRemove({ ...options, isConfirmed: args.yes }, streams);
      }),
  );
}

function addReplace(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'replace <name> [newname] [addr]',
    'Replace a StoreSvr or its data without reducing the number of voters',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .positional('newname', {
          type: 'string',
          describe: 'Name of the replacement (default: the same node with new data)',
        })
        .positional('addr', {
          type: 'string',
          describe: "The host:port at which the replacement's 'listen' port is reachable",
        })
        .options({ wait: WAIT, yes: YES, 'dry-run': DRY_RUN })
        .example(
          '$0 member replace store-2',
          'Rejoin store-2, which is quarantined or waiting to join with an empty dataDir',
        )
        .example(
          '$0 member replace store-2 store-4 10.0.0.4:7071',
          'Replace store-2 with store-4, which is waiting to join',
        ),
    (args) =>
      choose(async () => {
        if ((args.newname === undefined) !== (args.addr === undefined)) {
          throw new SeqError(
            'INVALID_ARGUMENT',
            'a replacement needs both NEWNAME and ADDR, or neither: then NAME comes back with new data',
          );
        }
        const by =
          args.newname === undefined || args.addr === undefined
            ? undefined
            : { name: args.newname, address: args.addr };
        const options = {
          ...parseConnection(args, args.wait ? WAIT_DEFAULT : undefined),
          name: args.name,
          by,
          waits: args.wait,
          isDryRun: args['dry-run'],
        };
        return memberReplace({ ...options, isConfirmed: args.yes }, streams);
      }),
  );
}

function addUpdate(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'update <name>',
    'Update the advertised addresses of a StoreSvr (does not change where it listens)',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .option('peer-address', { type: 'string', describe: 'New host:port for other StoreSvrs', requiresArg: true })
        .option('address', { type: 'string', describe: 'New host:port of the store API', requiresArg: true })
        .option('dry-run', DRY_RUN)
        .example(
          '$0 member update store-2 --peer-address 10.0.0.9:7081 --address 10.0.0.9:7071',
          'Record that store-2 has moved with its data',
        ),
    (args) =>
      choose(async () => {
        const options = {
          ...parseConnection(args),
          name: args.name,
          peerAddress: args['peer-address'],
          address: args.address,
          isDryRun: args['dry-run'],
        };
        return memberUpdate(options, streams);
      }),
  );
}

function addConfig(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'config <name> [addr]',
    'Write the config file of a new or replacement StoreSvr',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', { type: 'string', demandOption: true, describe: 'Name of the store' })
        .positional('addr', { type: 'string', describe: 'Its host:port (default: the address that it had)' })
        .option('out', {
          type: 'string',
          demandOption: true,
          describe: 'Output file (must not exist)',
          requiresArg: true,
        })
        .options({
          from: {
            type: 'string',
            describe: 'Config file of any store, from which to copy TLS and timing settings',
            requiresArg: true,
          },
        })
        .option('peer-address', {
          type: 'string',
          describe: 'Its host:port for other StoreSvrs (default: as before, or PORT+10)',
          requiresArg: true,
        })
        .option('data-dir', {
          type: 'string',
          describe: 'Its data directory (default: as in --from, or /var/lib/seqsvr/NAME)',
          requiresArg: true,
        })
        .option('dry-run', DRY_RUN)
        .example(
          '$0 member config store-2 --from store-2.yaml --out new.yaml',
          'Prepare store-2 to rejoin after its disk was replaced',
        )
        .example('$0 member config store-4 10.0.0.4:7071 --out store-4.yaml', 'Prepare a store on a new machine'),
    (args) =>
      choose(async () => {
        const store = {
          name: parseName(args.name, 'NAME'),
          address: args.addr === undefined ? undefined : parseTarget(args.addr, 'ADDR'),
          peerAddress:
            args['peer-address'] === undefined ? undefined : parseTarget(args['peer-address'], '--peer-address'),
          dataDir: args['data-dir'],
        };
        return memberConfig(
          { ...parseConnection(args), ...store, from: args.from, out: args.out, isDryRun: args['dry-run'] },
          streams,
        );
      }),
  );
}

type MemberArgs = ConnectionArgs & { readonly name: string; readonly isDryRun: boolean };

/** `seqctl member list`. Without a leader, it uses the store with the highest applied index. */
function memberList(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, streams, async ({ finder }) => {
    const stores = await finder.search();
    const best = bestOf(stores);
    if (best === undefined)
      throw new SeqError('UNAVAILABLE', 'no store that answers is a member of a cluster', { definite: true });
    const leader = leaderOf(stores);
    const rows = await Promise.all(
      best.store.members.map(async (member) => {
        const status =
          stores.find(({ address }) => address === member.address)?.status ?? (await finder.statusAt(member.address));
        return memberRow(member, status, leader?.store.nodeId);
      }),
    );
    const body = {
      clusterId: best.status.clusterId,
      leader: rows.find(({ role }) => role === 'leader')?.name ?? '',
      term: best.store.term,
      appliedIndex: best.store.appliedIndex,
      members: rows,
    };
    print(streams.output, args.output, {
      kind: 'MemberList',
      body,
      table: renderTable(MEMBER_COLUMNS, rows, args.output),
    });
    if (leader === undefined)
      streams.output.talk(`no store leads: showing the members last known to ${best.status.name}`);
    return EXIT.ok;
  });
}

/** `seqctl member add NAME ADDR` waits until the member is a voter, unless it is added as a learner. */
function memberAdd(
  args: MemberArgs & { readonly address: string; readonly isLearner: boolean; readonly waits: boolean },
  streams: Streams,
): Promise<number> {
  const name = parseName(args.name, 'NAME');
  const address = parseTarget(args.address, 'ADDR');
  return withSession(args, streams, async (session) => {
    const clusterId = await session.clusterId();
    const joining = await fetchJoiningMember(session, { name, address, clusterId });
    const isNew = ({ nodeUuid }: StoreMember): boolean => nodeUuid === joining.nodeUuid;
    const request = { ...joining, isLearner: args.isLearner, replacesId: 0 };
    if (args.isDryRun)
      return printDryRun(streams, args, { command: 'member add', change: addText(joining, args.isLearner) });
    // A repeated command resumes where the previous one stopped.
    if (!(await session.list()).members.some(isNew)) {
      await session.change(
        (channel, options) => channel.call(Admin.addMember, request, options),
        (members) => members.some(isNew),
      );
    }
    if (args.waits && !args.isLearner)
      await session.until(`the promotion of ${name}`, (members) => promotionProgress(members.find(isNew), name));
    return printMember(session, streams, { args, kind: 'MemberAdded', is: isNew });
  });
}

/** `seqctl member promote NAME`. */
function memberPromote(args: MemberArgs, streams: Streams): Promise<number> {
  const name = parseName(args.name, 'NAME');
  return withSession(args, streams, async (session) => {
    const isTarget = (member: StoreMember): boolean => member.name === name;
    if (args.isDryRun)
      return printDryRun(streams, args, { command: 'member promote', change: promoteText(await session.member(name)) });
    await session.change(
      (channel, options) => channel.call(Admin.promoteMember, { name }, options),
      (members) => members.find(isTarget)?.role === 'voter',
    );
    return printMember(session, streams, { args, kind: 'MemberPromoted', is: isTarget });
  });
}

/** `seqctl member remove NAME` waits until the member has left. */
function memberRemove(
  args: MemberArgs & { readonly waits: boolean; readonly isConfirmed: boolean },
  streams: Streams,
): Promise<number> {
  const name = parseName(args.name, 'NAME');
  return withSession(args, streams, async (session) => {
    const { id, nodeUuid, address } = await session.member(name);
    const { members: before } = await session.list();
    const effect = 'its data directory never counts again, and its process ends';
    const consequence = `this removes ${name} (id ${id}) for good: ${effect}`;
    if (args.isDryRun) return printDryRun(streams, args, { command: 'member remove', change: consequence });
    await confirm({ consequence, word: name, isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
    const isRemoved = (members: readonly StoreMember[]): boolean => members.every((member) => member.id !== id);
    await session.change((channel, options) => channel.call(Admin.removeMember, { name }, options), isRemoved);
    if (args.waits)
      await session.until(`the removal of ${name}`, (members) =>
        isRemoved(members) ? undefined : `${name} is still leaving`,
      );
    print(streams.output, args.output, {
      kind: 'MemberRemoved',
      body: { member: { name, id, nodeUuid } },
      table: `${name} (id ${id}) is removed\n`,
    });
    await reportStaleConfigs(args, streams, { address, members: before });
    return EXIT.ok;
  });
}

/** `seqctl member update NAME` changes the advertised addresses. The operator must make the store listen there. */
function memberUpdate(
  args: MemberArgs & { readonly peerAddress: string | undefined; readonly address: string | undefined },
  streams: Streams,
): Promise<number> {
  const name = parseName(args.name, 'NAME');
  const peerAddress = args.peerAddress === undefined ? '' : parseTarget(args.peerAddress, '--peer-address');
  const address = args.address === undefined ? '' : parseTarget(args.address, '--address');
  if (peerAddress === '' && address === '') {
    throw new SeqError('INVALID_ARGUMENT', 'an update needs --peer-address or --address, got neither');
  }
  return withSession(args, streams, async (session) => {
    const isTarget = (member: StoreMember): boolean => member.name === name;
    const isUpdated = (member: StoreMember | undefined): boolean =>
      (peerAddress === '' || member?.peerAddress === peerAddress) && (address === '' || member?.address === address);
    if (args.isDryRun)
      return printDryRun(streams, args, {
        command: 'member update',
        change: updateText(await session.member(name), { peerAddress, address }),
      });
    await session.change(
      (channel, options) => channel.call(Admin.updateMember, { name, peerAddress, address }, options),
      (members) => isUpdated(members.find(isTarget)),
    );
    return printMember(session, streams, { args, kind: 'MemberUpdated', is: isTarget });
  });
}

function addText({ name, id, address }: JoiningMember, isLearner: boolean): string {
  const then = isLearner ? 'it stays a learner until it is promoted' : 'it becomes a voter once it has caught up';
  return `this adds ${name} (id ${id}) at ${address}: ${then}`;
}

function promoteText({ name, id, role, lag }: StoreMember): string {
  if (role !== 'learner') return `nothing changes: ${name} (id ${id}) is a ${role}`;
  return `this makes ${name} (id ${id}) a voter; it is ${lag < 0n ? 'not known how far' : `${lag} entries`} behind`;
}

function updateText(
  before: StoreMember,
  { peerAddress, address }: { readonly peerAddress: string; readonly address: string },
): string {
  const parts = [
    ...(peerAddress === '' ? [] : [`its peer address from ${before.peerAddress} to ${peerAddress}`]),
    ...(address === '' ? [] : [`its address from ${before.address} to ${address}`]),
  ];
  return `this updates ${before.name} (id ${before.id}), changing ${parts.join(' and ')}`;
}

/** Describes why a member is not a voter yet. Returns `undefined` if it is one. */
function promotionProgress(member: StoreMember | undefined, name: string): string | undefined {
  if (member === undefined) return `${name} is not in the list of members`;
  if (member.role === 'voter') return undefined;
  if (!member.isActive) return `${name} is a ${member.role} and does not respond to the leader`;
  return `${name} is a ${member.role}${member.lag < 0n ? '' : `, ${member.lag} entries behind`}`;
}

/** Validates a dialable `host:port`. Throws INVALID_ARGUMENT. */
function parseTarget(text: string, what: string): string {
  if (splitAddress(text).port === 0 || isWildcard(text)) {
    throw new SeqError('INVALID_ARGUMENT', `${what} is host:port that others can dial, got '${text}'`);
  }
  return text;
}

/** Prints a member from the quorum-confirmed list. */
async function printMember(
  session: StoreSession,
  { output }: Streams,
  what: { readonly args: ConnectionArgs; readonly kind: string; readonly is: (member: StoreMember) => boolean },
): Promise<number> {
  const { members, leaderId } = await session.list();
  const found = members.filter(what.is);
  const rows = await Promise.all(
    found.map(async (member) => memberRow(member, await session.finder.statusAt(member.address), leaderId)),
  );
  print(output, what.args.output, {
    kind: what.kind,
    body: { member: rows[0] },
    table: renderTable(MEMBER_COLUMNS, rows, what.args.output),
  });
  return EXIT.ok;
}

/** One row of `seqctl member list`. Unknown values are `undefined` and omitted from JSON. */
interface MemberRow {
  readonly name: string;
  readonly id: number;
  /** leader, voter, learner or leaving. */
  readonly role: string;
  /**
   * 'up', 'quarantined', or:
   * - down: responds to neither the leader nor this tool.
   * - unheard: responds to this tool but not to the leader.
   * - unreachable: responds to the leader but not to this tool.
   * - replaced: the node at its address has a different data directory.
   */
  readonly state: string;
  readonly matchIndex: bigint | undefined;
  readonly lag: bigint | undefined;
  readonly peerAddress: string;
  readonly address: string;
  readonly nodeUuid: string;
  readonly wantsVote: boolean;
  readonly replacesId: number | undefined;
  /** The reason for a quarantine. */
  readonly reason: string | undefined;
}

const MEMBER_COLUMNS: readonly TableColumn<MemberRow>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ID', cell: ({ id }) => String(id) },
  { title: 'ROLE', cell: ({ role }) => role },
  { title: 'STATE', cell: ({ state }) => state },
  { title: 'MATCH', cell: ({ matchIndex }) => (matchIndex === undefined ? '' : String(matchIndex)) },
  { title: 'LAG', cell: ({ lag }) => (lag === undefined ? '' : String(lag)) },
  { title: 'PEER-ADDRESS', cell: ({ peerAddress }) => peerAddress },
  { title: 'ADDRESS', cell: ({ address }) => address },
  { title: 'UUID', cell: ({ nodeUuid }) => nodeUuid.slice(0, UUID_SHOWN) },
  { title: 'WHOLE-UUID', isWide: true, cell: ({ nodeUuid }) => nodeUuid },
  { title: 'WANTS-VOTE', isWide: true, cell: ({ role, wantsVote }) => (role === 'learner' ? yesOrNo(wantsVote) : '') },
  { title: 'REPLACES', isWide: true, cell: ({ replacesId }) => (replacesId === undefined ? '' : String(replacesId)) },
  { title: 'REASON', isWide: true, cell: ({ reason }) => reason ?? '' },
];

/** Combines a member with the status from its address. `leaderId` is `undefined` if there is no leader. */
function memberRow(
  member: StoreMember,
  status: GetStatusResponse | undefined,
  leaderId: number | undefined,
): MemberRow {
  const { id, name, peerAddress, address, nodeUuid, wantsVote, matchIndex, lag, replacesId } = member;
  const store = status?.role?.$case === 'store' ? status.role.value : undefined;
  return {
    name,
    id,
    role: id === leaderId ? 'leader' : member.role,
    state: stateOf({
      member,
      answers: status !== undefined,
      store,
      isActive: leaderId === undefined ? undefined : id === leaderId || member.isActive,
    }),
    matchIndex: matchIndex === 0n ? undefined : matchIndex,
    lag: lag < 0n ? undefined : lag,
    peerAddress,
    address,
    nodeUuid,
    wantsVote,
    replacesId: replacesId === 0 ? undefined : replacesId,
    reason: store?.quarantine?.reason,
  };
}

function yesOrNo(fact: boolean): string {
  return fact ? 'yes' : 'no';
}

function stateOf(facts: {
  readonly member: StoreMember;
  readonly answers: boolean;
  readonly store: { readonly nodeUuid: string; readonly quarantine?: object | undefined } | undefined;
  readonly isActive: boolean | undefined;
}): string {
  const { member, answers, store, isActive } = facts;
  if (!answers) return isActive === true ? 'unreachable' : 'down';
  // A store that cannot read its identity is assumed to be the member at that address.
  if (store?.quarantine !== undefined && (store.nodeUuid === '' || store.nodeUuid === member.nodeUuid))
    return 'quarantined';
  if (store === undefined || (member.nodeUuid !== '' && store.nodeUuid !== member.nodeUuid)) return 'replaced';
  return isActive === false ? 'unheard' : 'up';
}

interface ReplaceArgs extends MemberArgs {
  /** The replacement machine. `undefined` if the same node rejoins with new data. */
  readonly by: { readonly name: string; readonly address: string } | undefined;
  readonly waits: boolean;
  readonly isConfirmed: boolean;
}

/**
 * `seqctl member replace NAME [NEWNAME ADDR]`. The new member joins as a learner and catches up. One configuration
 * change then promotes it and removes the old member, which keeps its vote until then. A repeated command resumes where
 * the previous one stopped.
 */
function memberReplace(args: ReplaceArgs, streams: Streams): Promise<number> {
  const name = parseName(args.name, 'NAME');
  const by =
    args.by === undefined
      ? undefined
      : { name: parseName(args.by.name, 'NEWNAME'), address: parseTarget(args.by.address, 'ADDR') };
  return withSession(args, streams, async (session) => {
    const clusterId = await session.clusterId();
    const { members } = await session.list();
    const inProgress = members.find(
      (member) => member.replacesId !== 0 && isReplacing(member, { name, by: by?.name }, members),
    );
    const old =
      inProgress === undefined ? await session.member(name) : members.find(({ id }) => id === inProgress.replacesId);
    if (old === undefined) throw new SeqError('INVALID_ARGUMENT', `no member is called ${name}`);
    if (args.isDryRun)
      return printDryRun(streams, args, {
        command: 'member replace',
        change: await replaceText(session, { old, by, clusterId, inProgress }),
      });
    const joining = inProgress ?? (await prepareReplacement(session, { old, by, clusterId, args, streams }));
    const isNew = ({ nodeUuid }: StoreMember): boolean => nodeUuid === joining.nodeUuid;
    if (inProgress === undefined) {
      const request = { ...joining, clusterId, isLearner: false, replacesId: old.id };
      await session.change(
        (channel, options) => channel.call(Admin.addMember, request, options),
        (now) => now.some(isNew),
      );
    }
    if (args.waits)
      await session.until(`the replacement of ${name}`, (now) => replacementProgress(now, { old, isNew, joining }));
    await printMember(session, streams, { args, kind: 'MemberReplaced', is: isNew });
    if (joining.address !== old.address)
      await reportStaleConfigs(args, streams, { address: old.address, members: [...members, joining] });
    return EXIT.ok;
  });
}

/**
 * Lists the files that still name `address`. It asks the other members, because the endpoint may be the one that left.
 */
async function reportStaleConfigs(
  args: ConnectionArgs,
  { output }: Streams,
  { address, members }: { readonly address: string; readonly members: readonly Pick<StoreMember, 'address'>[] },
): Promise<void> {
  const endpoints = members.map((member) => member.address).filter((other) => other !== address);
  for (const line of await staleConfigAdvice({ ...args, endpoints }, address)) output.talk(line);
}

/** Explains how a member that lost its data comes back. */
function rejoinAdvice({ name, address, peerAddress }: StoreMember): string {
  return (
    'start it with an empty dataDir and four changes to its config: ' +
    `remove 'nodeId', and add 'join: true', 'advertise: ${address}' ` +
    `and 'peerAdvertise: ${peerAddress}' ` +
    `('seqctl member config ${name} --from OLD.yaml --out NEW.yaml' writes that file)`
  );
}

/** Whether an earlier invocation of the same command added this member. */
function isReplacing(
  member: StoreMember,
  names: { readonly name: string; readonly by: string | undefined },
  members: readonly StoreMember[],
): boolean {
  const old = members.find(({ id }) => id === member.replacesId);
  return old?.name === names.name && member.name === (names.by ?? names.name);
}

function replacementProgress(
  members: readonly StoreMember[],
  {
    old,
    isNew,
    joining,
  }: {
    readonly old: StoreMember;
    readonly isNew: (member: StoreMember) => boolean;
    readonly joining: Pick<JoiningMember, 'name'>;
  },
): string | undefined {
  const word = promotionProgress(members.find(isNew), joining.name);
  if (word !== undefined) return word;
  return members.some(({ id }) => id === old.id) ? `${old.name} (id ${old.id}) is still leaving` : undefined;
}

interface Replacement {
  readonly old: StoreMember;
  readonly by: { readonly name: string; readonly address: string } | undefined;
  readonly clusterId: string;
  readonly args: ReplaceArgs;
  readonly streams: Streams;
}

/** Describes the replacement for --dry-run. Throws if a precondition fails. */
async function replaceText(
  session: StoreSession,
  {
    old,
    by,
    clusterId,
    inProgress,
  }: Pick<Replacement, 'old' | 'by' | 'clusterId'> & { readonly inProgress: StoreMember | undefined },
): Promise<string> {
  if (inProgress !== undefined)
    return `this waits for ${inProgress.name} (id ${inProgress.id}), which is already replacing ${old.name}`;
  if (by === undefined) return consequenceOf(old, await requireReplaceable(session, { old, clusterId }));
  await fetchJoiningMember(session, { ...by, clusterId });
  return replaceByText(old, by.name);
}

function replaceByText({ name, id }: StoreMember, by: string): string {
  return `this replaces ${name} (id ${id}) with ${by}: ${name} exits, and its data cannot be used again`;
}

function consequenceOf({ name, id, address }: StoreMember, { quarantine }: StoreStatus): string {
  if (quarantine === undefined)
    return (
      `this replaces the old data of ${name} (id ${id}) with the new data directory at ${address}; ` +
      'the old data cannot be used again'
    );
  return `${name} (id ${id}) is quarantined: ${quarantine.reason}. This moves its data aside and lets it rejoin empty`;
}

/** Asks for confirmation, and resolves once the replacement store is running and waiting to be added. */
async function prepareReplacement(
  session: StoreSession,
  { old, by, clusterId, args, streams }: Replacement,
): Promise<JoiningMember> {
  const { isConfirmed } = args;
  if (by !== undefined) {
    const joining = await fetchJoiningMember(session, { ...by, clusterId });
    await confirm({ consequence: replaceByText(old, by.name), word: old.name, isConfirmed, flag: '--yes' }, streams);
    return joining;
  }
  const store = await requireReplaceable(session, { old, clusterId });
  await confirm({ consequence: consequenceOf(old, store), word: old.name, isConfirmed, flag: '--yes' }, streams);
  if (store.quarantine !== undefined) {
    const request = { clusterId, nodeUuid: store.nodeUuid };
    const { movedTo } = await session.finder.callAt(old.address, (channel, options) =>
      channel.call(Admin.rejoin, request, options),
    );
    session.progress(`the old data of ${old.name} is in ${movedTo} there`);
    await waitUntilJoining(session, old);
  }
  return fetchJoiningMember(session, { name: old.name, address: old.address, clusterId });
}

/** Returns the status of the store at the old member's address. Throws unless it is quarantined or has new data. */
async function requireReplaceable(
  session: StoreSession,
  { old, clusterId }: Pick<Replacement, 'old' | 'clusterId'>,
): Promise<StoreStatus> {
  const { name, address } = old;
  const elsewhere = `to let another machine take its place: 'seqctl member replace ${name} NEWNAME ADDR'`;
  const status = await session.finder.requireStatusAt(
    address,
    (why) =>
      `${name} does not answer at ${address} (${why}): start it; ` +
      `if its data is lost, ${rejoinAdvice(old)}; ${elsewhere}`,
  );
  const store = storeOf(status, address);
  requireSameCluster(status, { address, clusterId });
  if (store.quarantine === undefined && store.nodeUuid === old.nodeUuid) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${name} at ${address} needs no new data: its data is sound, and it is a ${store.standing}; ${elsewhere}`,
    );
  }
  if (store.quarantine === undefined && store.nodeId === old.id) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${name} lost its data, so it cannot return as node ${old.id}: stop it, then ${rejoinAdvice(old)}`,
    );
  }
  return store;
}

/** Waits until the store that moved its data aside is ready to join. */
async function waitUntilJoining(session: StoreSession, { name, address }: StoreMember): Promise<void> {
  let word = `${name} does not answer yet`;
  while (session.finder.leftMs > 0) {
    const status = await session.finder.statusAt(address, (reason) => {
      word = `${name} does not answer yet (${reason})`;
    });
    if (status !== undefined) {
      const { standing, quarantine } = storeOf(status, address);
      if (quarantine === undefined && standing === 'joining') return;
      word = `${name} is ${standing}`;
    }
    session.progress(word);
    await session.finder.pause(POLL_EVERY_MS);
  }
  throw new SeqError('TIMEOUT', `its data is put aside, but ${word}; run the command again once it is up`, {
    definite: true,
  });
}

/** A running store that is waiting to be added. */
interface JoiningMember {
  readonly clusterId: string;
  readonly id: number;
  readonly name: string;
  readonly nodeUuid: string;
  readonly peerAddress: string;
  readonly address: string;
}

/**
 * Fetches the identity of the store at `address`. Throws INVALID_ARGUMENT or UNAVAILABLE unless it is ready to join
 * with the expected name and cluster. An existing member is accepted, so that the command can be repeated.
 */
async function fetchJoiningMember(
  session: StoreSession,
  expected: { readonly name: string; readonly address: string; readonly clusterId: string },
): Promise<JoiningMember> {
  const { name, address } = expected;
  const status = await session.finder.requireStatusAt(
    address,
    (why) =>
      `${name} does not answer at ${address} (${why}): start it there first, ` +
      `with 'join: true' in its config ('seqctl member config ${name} ${address} --out FILE' writes one)`,
  );
  const store = storeOf(status, address);
  requireSameCluster(status, expected);
  if (status.name !== name) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `the store at ${address} is called ${status.name}, not ${name}: ` +
        `give its own name, or change 'name' in its config`,
    );
  }
  requireJoinable(store, expected);
  const { nodeId, nodeUuid, peerAddress } = store;
  // Use the address that the store advertises, not the one that this tool dialled.
  return { clusterId: status.clusterId, id: nodeId, name, nodeUuid, peerAddress, address: store.address };
}

function storeOf(status: GetStatusResponse, address: string): StoreStatus {
  if (status.role?.$case === 'store') return status.role.value;
  throw new SeqError(
    'INVALID_ARGUMENT',
    `${status.name} at ${address} is an AllocSvr: members are StoreSvrs, so give the 'listen' address of one`,
  );
}

function requireSameCluster(
  status: GetStatusResponse,
  { address, clusterId }: { readonly address: string; readonly clusterId: string },
): void {
  if (status.clusterId === clusterId) return;
  throw new SeqError(
    'INVALID_ARGUMENT',
    `${status.name} at ${address} is of cluster ${status.clusterId}, this one is ${clusterId}: ` +
      `set 'cluster' in its config and give it an empty dataDir`,
  );
}

function requireJoinable(
  { standing, quarantine }: StoreStatus,
  { name, address }: { readonly name: string; readonly address: string },
): void {
  if (quarantine !== undefined) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${name} at ${address} is quarantined (${quarantine.reason}): bring it back with 'seqctl member replace ${name}'`,
    );
  }
  if (standing === 'removed') {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${name} at ${address} was removed with the data that it has: ` +
        `give it an empty dataDir and 'join: true' in its config, and start it again`,
    );
  }
}

/** `seqctl member config NAME` writes the config of a joining store. Throws RefusedError if the file exists. */
async function memberConfig(
  args: ConnectionArgs &
    Omit<JoiningStore, 'template'> & {
      readonly from: string | undefined;
      readonly out: string;
      readonly isDryRun: boolean;
    },
  streams: Streams,
): Promise<number> {
  // Loaded on demand, because only this subcommand needs the config schema.
  const { joiningConfig, storeConfigOf } = await import('./init.js');
  const { name, from, out } = args;
  const { output } = streams;
  const template = from === undefined ? undefined : { file: from, text: readTextFile(from, 'config file') };
  return withSession(args, streams, async ({ finder }) => {
    const best = bestOf(await finder.search());
    if (best?.store.geometry === undefined)
      throw new SeqError('UNAVAILABLE', 'no store that answers is a member of a cluster', { definite: true });
    const { members, geometry } = best.store;
    const { clusterId } = best.status;
    const text = joiningConfig({ ...args, template }, { clusterId, geometry, members, hasTls: args.tls !== undefined });
    const { dataDir, advertise, tls } = storeConfigOf({ file: out, text });
    if (args.isDryRun)
      return printDryRun(streams, args, {
        command: 'member config',
        change: `this writes ${out} for ${name} at ${advertise}`,
      });
    writeNew(out, text);
    print(output, args.output, { kind: 'MemberConfig', body: { clusterId, name, file: out }, table: `${out}\n` });
    if (tls !== undefined)
      output.talk(`it needs the certificates under 'tls' in the file; 'seqctl cert create-node' creates them`);
    output.talk(`on the machine of ${name}, make sure that ${dataDir} is empty, and run: seqsvr start --config ${out}`);
    const old = members.find((member) => member.name === name);
    if (old !== undefined)
      output.talk(`then: seqctl member replace ${name}${old.address === advertise ? '' : ` ${name} ${advertise}`}`);
    else
      output.talk(
        `then: seqctl member add ${name} ${advertise}, or to take the place of OLD: ` +
          `seqctl member replace OLD ${name} ${advertise}`,
      );
    return EXIT.ok;
  });
}

function writeNew(file: string, text: string): void {
  try {
    writeFileSync(file, text, { flag: 'wx', mode: 0o640 });
  } catch (cause) {
    throw hasCode(cause, 'EEXIST')
      ? new RefusedError(`nothing was written: ${file} is there already, and may be in use`, { cause })
      : cause;
  }
}

/**
 * Tells the operator which config files still name the address of a former member. It reads the config that each node
 * started with from the node's admin port, and lists the nodes where that fails.
 */
async function staleConfigAdvice(args: ConnectionArgs, address: string): Promise<string[]> {
  const elsewhere =
    `remove ${address} from client endpoints, ` +
    'SEQSVR_ENDPOINTS and seqctl contexts, and its node from the Prometheus targets';
  const inspection = await inspect({ ...args, timeoutMs: SEARCH_LIMIT_MS }).catch(unlessBug);
  if (inspection === undefined) return [`check 'stores' in the config of each AllocSvr for ${address}`, elsewhere];
  const nodes = await Promise.all(
    inspection.answers.map(async (answer) => ({ ...answer, named: await storesNamedBy(answer, args) })),
  );
  const line = (role: string, isNamed: boolean | undefined, text: (names: string) => string): string[] => {
    const found = nodes.filter(
      (node) =>
        node.address !== address &&
        (node.status?.role?.$case ?? 'alloc') === role &&
        node.named?.includes(address) === isNamed,
    );
    return found.length === 0 ? [] : [text(found.map((node) => node.status?.name ?? node.address).join(', '))];
  };
  return [
    ...line(
      'alloc',
      true,
      (names) => `'stores' in the config of ${names} still names ${address}: update it; no restart is needed`,
    ),
    ...line(
      'alloc',
      undefined,
      (names) => `the config of ${names} could not be read: check whether 'stores' names ${address}`,
    ),
    ...line(
      'store',
      true,
      (names) =>
        `'members' in the config of ${names} still names ${address}: leave it, as members use the committed list`,
    ),
    elsewhere,
  ];
}

/** Resolves to `undefined` if the node's config cannot be read. */
async function storesNamedBy(answer: NodeAnswer, { tls }: ConnectionArgs): Promise<readonly string[] | undefined> {
  const admin = adminAddressOf(answer);
  if (admin === undefined) return undefined;
  return requestDebugPage(
    { admin, path: '/debug/config', tls, timeoutMs: ATTEMPT_LIMIT_MS, clock: systemClock },
    async (response) => {
      const { config } = JSON.parse(await textOf(response)) as {
        config: { stores?: string[]; members?: { address: string }[] };
      };
      return config.stores ?? config.members?.map(({ address }) => address);
    },
  ).catch(unlessBug);
}

/** The membership has already changed, so an unreachable node must not make the command fail. */
function unlessBug(error: unknown): undefined {
  if (!SeqError.is(error)) throw error;
  return undefined;
}
