import type { Argv } from 'yargs';
import { SeqError } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { isWildcard, splitAddress } from '../../model/address.js';
import { parseName } from '../../model/ids.js';
import { AdminServiceService as Admin, type GetStatusResponse, type StoreMember, type StoreStatus } from '../../rpc/gen/seqsvr/v1/admin.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { type ConnectionArgs, type ConnectionFlags, DRY_RUN, parseConnection, WAIT, WAIT_DEFAULT, WAITING_OPTIONS, YES } from '../connection.js';
import { type Column, print, renderTable } from '../output.js';
import { type MemberSession, withMembers } from '../session.js';
import { bestOf, leaderOf } from '../store-finder.js';
import { confirm, printDryRun, type Voices } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';

const NAME = { type: 'string', demandOption: true, describe: 'the name of a member, as member list shows it' } as const;
type Add = (group: Argv<ConnectionFlags>, voices: Voices, choose: Choose) => void;

/** `seqctl member ...` */
export function addMember(program: Argv, voices: Voices, choose: Choose): void {
  program.command('member', 'see and change who the StoreSvrs are', (command) => {
    const group = command.options(WAITING_OPTIONS).demandCommand(1, needOf('member'));
    for (const add of [addList, addAdd, addPromote, addRemove, addReplace, addUpdate]) add(group, voices, choose);
    return group.example('$0 member add store-4 10.0.0.4:7071', 'a further StoreSvr, which runs there and waits');
  });
}

const addList: Add = (group, voices, choose) => {
  group.command(
    'list',
    'every StoreSvr, its role, and how far it is',
    (leaf) => asLeaf(leaf).options(WATCH_OPTIONS).example('$0 member list -o json', 'for a program; 64-bit values are text'),
    (args) => choose(watching(args, voices, async (connection, shown) => memberList(connection, shown))),
  );
};

const addAdd: Add = (group, voices, choose) => {
  group.command(
    'add <name> <addr>',
    "add a StoreSvr that runs with 'join: true': it becomes a voter once it has caught up",
    (leaf) =>
      asLeaf(leaf)
        .positional('name', { type: 'string', demandOption: true, describe: "its 'name' in its config" })
        .positional('addr', { type: 'string', demandOption: true, describe: "host:port where its 'listen' is reached" })
        .option('learner', { type: 'boolean', default: false, describe: 'leave it without a vote until member promote' })
        .options({ wait: WAIT, 'dry-run': DRY_RUN })
        .example('$0 member add store-4 10.0.0.4:7071', 'waits until it votes')
        .example('$0 member add store-4 10.0.0.4:7071 --learner', 'it gets everything, and has no vote'),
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
        return memberAdd({ ...options, waits }, voices);
      }),
  );
};

const addPromote: Add = (group, voices, choose) => {
  group.command(
    'promote <name>',
    'make a learner that has caught up a voter',
    (leaf) =>
      asLeaf(leaf).positional('name', NAME).option('dry-run', DRY_RUN).example('$0 member promote store-4', 'one that was added with --learner'),
    (args) => choose(async () => memberPromote({ ...parseConnection(args), name: args.name, isDryRun: args['dry-run'] }, voices)),
  );
};

const addRemove: Add = (group, voices, choose) => {
  group.command(
    'remove <name>',
    'take a StoreSvr out for good; refused (exit code 5) when too few of the rest are active',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .options({ wait: WAIT, yes: YES, 'dry-run': DRY_RUN })
        .example('$0 member remove store-4', 'asks for the name once more')
        .example('$0 member remove store-4 --yes', 'in a script'),
    (args) =>
      choose(async () => {
        const options = {
          ...parseConnection(args, args.wait ? WAIT_DEFAULT : undefined),
          name: args.name,
          waits: args.wait,
          isDryRun: args['dry-run'],
        };
        return memberRemove({ ...options, isConfirmed: args.yes }, voices);
      }),
  );
};

const addReplace: Add = (group, voices, choose) => {
  group.command(
    'replace <name> [newname] [addr]',
    'put new data, or another machine, in the place of a StoreSvr, without a moment of fewer voters',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .positional('newname', { type: 'string', describe: 'who takes its place (default: itself, with new data)' })
        .positional('addr', { type: 'string', describe: "host:port where the new one's 'listen' is reached" })
        .options({ wait: WAIT, yes: YES, 'dry-run': DRY_RUN })
        .example('$0 member replace store-2', 'it is quarantined, or runs as a joiner on an empty dataDir')
        .example('$0 member replace store-2 store-4 10.0.0.4:7071', 'another machine, which runs there and waits'),
    (args) =>
      choose(async () => {
        if ((args.newname === undefined) !== (args.addr === undefined)) {
          throw new SeqError('INVALID_ARGUMENT', 'a replacement needs both NEWNAME and ADDR, or neither: then NAME comes back with new data');
        }
        const by = args.newname === undefined || args.addr === undefined ? undefined : { name: args.newname, address: args.addr };
        const options = {
          ...parseConnection(args, args.wait ? WAIT_DEFAULT : undefined),
          name: args.name,
          by,
          waits: args.wait,
          isDryRun: args['dry-run'],
        };
        return memberReplace({ ...options, isConfirmed: args.yes }, voices);
      }),
  );
};

const addUpdate: Add = (group, voices, choose) => {
  group.command(
    'update <name>',
    'change where a StoreSvr is reached; it has to listen there itself',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .option('peer-address', { type: 'string', describe: 'host:port that other StoreSvrs dial', requiresArg: true })
        .option('address', { type: 'string', describe: 'host:port of its store API', requiresArg: true })
        .option('dry-run', DRY_RUN)
        .example('$0 member update store-2 --peer-address 10.0.0.9:7081 --address 10.0.0.9:7071', 'it has moved with its data'),
    (args) =>
      choose(async () => {
        const options = {
          ...parseConnection(args),
          name: args.name,
          peerAddress: args['peer-address'],
          address: args.address,
          isDryRun: args['dry-run'],
        };
        return memberUpdate(options, voices);
      }),
  );
};

export type MemberArgs = ConnectionArgs & { readonly name: string; readonly isDryRun: boolean };

/** `seqctl member list`. Also without a leader: then as the store has it that has applied most. */
export function memberList(args: ConnectionArgs, voices: Voices): Promise<number> {
  return withMembers(args, voices, async ({ finder }) => {
    const stores = await finder.search();
    const best = bestOf(stores);
    if (best === undefined) throw new SeqError('UNAVAILABLE', 'no store that answers is a member of a cluster', { definite: true });
    const leader = leaderOf(stores);
    const lines = await Promise.all(
      best.store.members.map(async (member) => {
        const status = stores.find(({ address }) => address === member.address)?.status ?? (await finder.statusAt(member.address));
        return memberLine(member, status, leader?.store.nodeId);
      }),
    );
    const body = {
      clusterId: best.status.clusterId,
      leader: lines.find(({ role }) => role === 'leader')?.name ?? '',
      term: best.store.term,
      appliedIndex: best.store.appliedIndex,
      members: lines,
    };
    print(voices.output, args.output, { kind: 'MemberList', body, table: renderTable(MEMBER_COLUMNS, lines, args.output) });
    if (leader === undefined) voices.output.talk(`no store leads: these are the members as ${best.status.name} had them`);
    return EXIT.ok;
  });
}

/** `seqctl member add NAME ADDR`: waits until it votes, unless it is to stay a learner. */
export function memberAdd(
  args: MemberArgs & { readonly address: string; readonly isLearner: boolean; readonly waits: boolean },
  voices: Voices,
): Promise<number> {
  const name = parseName(args.name, 'NAME');
  const address = parseTarget(args.address, 'ADDR');
  return withMembers(args, voices, async (session) => {
    const clusterId = await session.clusterId();
    const joiner = await askJoiner(session, { name, address, clusterId });
    const isJoiner = ({ nodeUuid }: StoreMember): boolean => nodeUuid === joiner.nodeUuid;
    const request = { ...joiner, isLearner: args.isLearner, replacesId: 0 };
    if (args.isDryRun) return printDryRun(voices, args, { command: 'member add', change: addWords(joiner, args.isLearner) });
    // Repeated, the command takes up where it was.
    if (!(await session.list()).members.some(isJoiner)) {
      await session.change(
        (channel, options) => channel.call(Admin.addMember, request, options),
        (members) => members.some(isJoiner),
      );
    }
    if (args.waits && !args.isLearner) await session.until(`the promotion of ${name}`, (members) => notYetVoter(members.find(isJoiner), name));
    return printMember(session, voices, { args, kind: 'MemberAdded', is: isJoiner });
  });
}

/** `seqctl member promote NAME`. */
export function memberPromote(args: MemberArgs, voices: Voices): Promise<number> {
  const name = parseName(args.name, 'NAME');
  return withMembers(args, voices, async (session) => {
    const isIt = (member: StoreMember): boolean => member.name === name;
    if (args.isDryRun) return printDryRun(voices, args, { command: 'member promote', change: promoteWords(await session.member(name)) });
    await session.change(
      (channel, options) => channel.call(Admin.promoteMember, { name }, options),
      (members) => members.find(isIt)?.role === 'voter',
    );
    return printMember(session, voices, { args, kind: 'MemberPromoted', is: isIt });
  });
}

/** `seqctl member remove NAME`: waits until it is out. */
export function memberRemove(args: MemberArgs & { readonly waits: boolean; readonly isConfirmed: boolean }, voices: Voices): Promise<number> {
  const name = parseName(args.name, 'NAME');
  return withMembers(args, voices, async (session) => {
    const { id, nodeUuid } = await session.member(name);
    const consequence = `this removes ${name} (id ${id}) for good: its data directory never counts again, and its process ends`;
    if (args.isDryRun) return printDryRun(voices, args, { command: 'member remove', change: consequence });
    await confirm({ consequence, word: name, isConfirmed: args.isConfirmed, flag: '--yes' }, voices);
    const isOut = (members: readonly StoreMember[]): boolean => members.every((member) => member.id !== id);
    await session.change((channel, options) => channel.call(Admin.removeMember, { name }, options), isOut);
    if (args.waits) await session.until(`the removal of ${name}`, (members) => (isOut(members) ? undefined : `${name} is still leaving`));
    print(voices.output, args.output, { kind: 'MemberRemoved', body: { member: { name, id, nodeUuid } }, table: `${name} (id ${id}) is removed\n` });
    return EXIT.ok;
  });
}

/** `seqctl member update NAME`: where it is reached; its process has to listen there already, or soon. */
export function memberUpdate(
  args: MemberArgs & { readonly peerAddress: string | undefined; readonly address: string | undefined },
  voices: Voices,
): Promise<number> {
  const name = parseName(args.name, 'NAME');
  const peerAddress = args.peerAddress === undefined ? '' : parseTarget(args.peerAddress, '--peer-address');
  const address = args.address === undefined ? '' : parseTarget(args.address, '--address');
  if (peerAddress === '' && address === '') {
    throw new SeqError('INVALID_ARGUMENT', 'an update needs --peer-address or --address, got neither');
  }
  return withMembers(args, voices, async (session) => {
    const isIt = (member: StoreMember): boolean => member.name === name;
    const isSo = (member: StoreMember | undefined): boolean =>
      (peerAddress === '' || member?.peerAddress === peerAddress) && (address === '' || member?.address === address);
    if (args.isDryRun)
      return printDryRun(voices, args, { command: 'member update', change: updateWords(await session.member(name), { peerAddress, address }) });
    await session.change(
      (channel, options) => channel.call(Admin.updateMember, { name, peerAddress, address }, options),
      (members) => isSo(members.find(isIt)),
    );
    return printMember(session, voices, { args, kind: 'MemberUpdated', is: isIt });
  });
}

function addWords({ name, id, address }: Joiner, isLearner: boolean): string {
  const then = isLearner ? 'it stays a learner until it is promoted' : 'it becomes a voter once it has caught up';
  return `this adds ${name} (id ${id}) at ${address}: ${then}`;
}

function promoteWords({ name, id, role, lag }: StoreMember): string {
  if (role !== 'learner') return `nothing changes: ${name} (id ${id}) is a ${role}`;
  return `this makes ${name} (id ${id}) a voter; it is ${lag < 0n ? 'not known how far' : `${lag} entries`} behind`;
}

function updateWords(before: StoreMember, { peerAddress, address }: { readonly peerAddress: string; readonly address: string }): string {
  const parts = [
    ...(peerAddress === '' ? [] : [`its peer address from ${before.peerAddress} to ${peerAddress}`]),
    ...(address === '' ? [] : [`its address from ${before.address} to ${address}`]),
  ];
  return `this changes of ${before.name} (id ${before.id}) ${parts.join(' and ')}`;
}

/** What keeps a member from being a voter, for people; undefined: nothing. */
export function notYetVoter(member: StoreMember | undefined, name: string): string | undefined {
  if (member === undefined) return `${name} is not in the list of members`;
  if (member.role === 'voter') return undefined;
  if (!member.isActive) return `${name} is a ${member.role}, and the leader does not hear it`;
  return `${name} is a ${member.role}${member.lag < 0n ? '' : `, ${member.lag} entries behind`}`;
}

/** `host:port` that others can dial. Throws INVALID_ARGUMENT. */
export function parseTarget(text: string, what: string): string {
  if (splitAddress(text).port === 0 || isWildcard(text)) {
    throw new SeqError('INVALID_ARGUMENT', `${what} is host:port that others can dial, got '${text}'`);
  }
  return text;
}

/** The member as it is now, confirmed. */
export async function printMember(
  session: MemberSession,
  { output }: Voices,
  what: { readonly args: ConnectionArgs; readonly kind: string; readonly is: (member: StoreMember) => boolean },
): Promise<number> {
  const { members, leaderId } = await session.list();
  const found = members.filter(what.is);
  const lines = await Promise.all(found.map(async (member) => memberLine(member, await session.finder.statusAt(member.address), leaderId)));
  print(output, what.args.output, { kind: what.kind, body: { member: lines[0] }, table: renderTable(MEMBER_COLUMNS, lines, what.args.output) });
  return EXIT.ok;
}

/** One line of `seqctl member list`. What is not known is undefined, and absent in JSON. */
export interface MemberLine {
  readonly name: string;
  readonly id: number;
  /** leader, voter, learner or leaving. */
  readonly role: string;
  /**
   * up; down: it answers neither the leader nor this tool; unheard: it answers this tool and not the leader; unreachable:
   * the other way round; quarantined; replaced: another data directory answers at its address.
   */
  readonly state: string;
  readonly matchIndex: bigint | undefined;
  readonly lag: bigint | undefined;
  readonly peerAddress: string;
  readonly address: string;
  readonly nodeUuid: string;
  readonly wantsVote: boolean;
  readonly replacesId: number | undefined;
  /** Why it is quarantined. */
  readonly reason: string | undefined;
}

/** The first digits of a uuid tell directories of one set apart. */
const UUID_SHOWN = 8;

export const MEMBER_COLUMNS: readonly Column<MemberLine>[] = [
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

/** A member as the list has it, beside what answered at its address. `leaderId` undefined: nobody leads, so nobody knows who is heard. Pure. */
export function memberLine(member: StoreMember, status: GetStatusResponse | undefined, leaderId: number | undefined): MemberLine {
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
      isHeard: leaderId === undefined ? undefined : id === leaderId || member.isActive,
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
  readonly isHeard: boolean | undefined;
}): string {
  const { member, answers, store, isHeard } = facts;
  if (!answers) return isHeard === true ? 'unreachable' : 'down';
  // One whose identity cannot be read is still the node of that address.
  if (store?.quarantine !== undefined && (store.nodeUuid === '' || store.nodeUuid === member.nodeUuid)) return 'quarantined';
  if (store === undefined || (member.nodeUuid !== '' && store.nodeUuid !== member.nodeUuid)) return 'replaced';
  return isHeard === false ? 'unheard' : 'up';
}

/** Between two looks at a node that comes up as a joiner, in ms. */
const LOOK_EVERY_MS = 250;

export interface ReplaceArgs extends MemberArgs {
  /** Another machine takes its place. Undefined: the same one, with new data. */
  readonly by: { readonly name: string; readonly address: string } | undefined;
  readonly waits: boolean;
  readonly isConfirmed: boolean;
}

/**
 * `seqctl member replace NAME [NEWNAME ADDR]`: the new one joins as a learner, catches up, and in one change becomes a
 * voter while the old one leaves. Until then the old one counts, if it still can. Repeated, it takes up where it was.
 */
export function memberReplace(args: ReplaceArgs, voices: Voices): Promise<number> {
  const name = parseName(args.name, 'NAME');
  const by = args.by === undefined ? undefined : { name: parseName(args.by.name, 'NEWNAME'), address: parseTarget(args.by.address, 'ADDR') };
  return withMembers(args, voices, async (session) => {
    const clusterId = await session.clusterId();
    const { members } = await session.list();
    const begun = members.find((member) => member.replacesId !== 0 && isReplacing(member, { name, by: by?.name }, members));
    const old = begun === undefined ? await session.member(name) : members.find(({ id }) => id === begun.replacesId);
    if (old === undefined) throw new SeqError('INVALID_ARGUMENT', `no member is called ${name}`);
    if (args.isDryRun)
      return printDryRun(voices, args, { command: 'member replace', change: await replaceWords(session, { old, by, clusterId, begun }) });
    const joiner = begun ?? (await joinerFor(session, { old, by, clusterId, args, voices }));
    const isNew = ({ nodeUuid }: StoreMember): boolean => nodeUuid === joiner.nodeUuid;
    if (begun === undefined) {
      const request = { ...joiner, clusterId, isLearner: false, replacesId: old.id };
      await session.change(
        (channel, options) => channel.call(Admin.addMember, request, options),
        (now) => now.some(isNew),
      );
    }
    if (args.waits) await session.until(`the replacement of ${name}`, (now) => notYetReplaced(now, { old, isNew, joiner }));
    return printMember(session, voices, { args, kind: 'MemberReplaced', is: isNew });
  });
}

/** Is it the one that an earlier run of this very command has added? */
function isReplacing(
  member: StoreMember,
  names: { readonly name: string; readonly by: string | undefined },
  members: readonly StoreMember[],
): boolean {
  const old = members.find(({ id }) => id === member.replacesId);
  return old?.name === names.name && member.name === (names.by ?? names.name);
}

function notYetReplaced(
  members: readonly StoreMember[],
  { old, isNew, joiner }: { readonly old: StoreMember; readonly isNew: (member: StoreMember) => boolean; readonly joiner: Pick<Joiner, 'name'> },
): string | undefined {
  const word = notYetVoter(members.find(isNew), joiner.name);
  if (word !== undefined) return word;
  return members.some(({ id }) => id === old.id) ? `${old.name} (id ${old.id}) is still leaving` : undefined;
}

interface Wanted {
  readonly old: StoreMember;
  readonly by: { readonly name: string; readonly address: string } | undefined;
  readonly clusterId: string;
  readonly args: ReplaceArgs;
  readonly voices: Voices;
}

/** What it would come to, as far as it can be asked. Throws what would be refused. */
async function replaceWords(
  session: MemberSession,
  { old, by, clusterId, begun }: Pick<Wanted, 'old' | 'by' | 'clusterId'> & { readonly begun: StoreMember | undefined },
): Promise<string> {
  if (begun !== undefined) return `this waits for ${begun.name} (id ${begun.id}), which is on its way into the place of ${old.name} already`;
  if (by === undefined) return consequenceOf(old, await oldOwn(session, { old, clusterId }));
  await askJoiner(session, { ...by, clusterId });
  return byWords(old, by.name);
}

function byWords({ name, id }: StoreMember, by: string): string {
  return `this replaces ${name} (id ${id}) by ${by}: the data of ${name} never counts again, and its process ends`;
}

function consequenceOf({ name, id, address }: StoreMember, { quarantine }: StoreStatus): string {
  if (quarantine === undefined)
    return `this replaces the old data of ${name} (id ${id}) by the new data directory that runs at ${address}; the old never counts again`;
  return `${name} (id ${id}) is quarantined: ${quarantine.reason}. This puts its data aside and lets it join with none`;
}

/** The store that takes the place: it runs and waits to be added when this resolves, and the user means it. */
async function joinerFor(session: MemberSession, { old, by, clusterId, args, voices }: Wanted): Promise<Joiner> {
  const { isConfirmed } = args;
  if (by !== undefined) {
    const joiner = await askJoiner(session, { ...by, clusterId });
    await confirm({ consequence: byWords(old, by.name), word: old.name, isConfirmed, flag: '--yes' }, voices);
    return joiner;
  }
  const store = await oldOwn(session, { old, clusterId });
  await confirm({ consequence: consequenceOf(old, store), word: old.name, isConfirmed, flag: '--yes' }, voices);
  if (store.quarantine !== undefined) {
    const request = { clusterId, nodeUuid: store.nodeUuid };
    const { movedTo } = await session.finder.callAt(old.address, (channel, options) => channel.call(Admin.rejoin, request, options));
    session.progress(`the old data of ${old.name} is in ${movedTo} there`);
    await comesUp(session, old);
  }
  return askJoiner(session, { name: old.name, address: old.address, clusterId });
}

/** What answers in the place of the old one. Throws with what to do unless it is quarantined, or has new data. */
async function oldOwn(session: MemberSession, { old, clusterId }: Pick<Wanted, 'old' | 'clusterId'>): Promise<StoreStatus> {
  const { name, address } = old;
  const elsewhere = `to let another machine take its place: 'seqctl member replace ${name} NEWNAME ADDR'`;
  let why = '';
  const status = await session.finder.statusAt(address, (reason) => {
    why = reason;
  });
  if (status === undefined) {
    throw new SeqError(
      'UNAVAILABLE',
      `${name} does not answer at ${address} (${why}): start it; when its data is lost, with 'join: true' in its config and an empty dataDir; ${elsewhere}`,
      { definite: true },
    );
  }
  const store = storeOf(status, address);
  requireSameCluster(status, { address, clusterId });
  if (store.quarantine === undefined && store.nodeUuid === old.nodeUuid) {
    throw new SeqError('INVALID_ARGUMENT', `${name} at ${address} is no case for it: its data is sound, and it is a ${store.standing}; ${elsewhere}`);
  }
  return store;
}

/** Until the node that put its data aside answers as a joiner. */
async function comesUp(session: MemberSession, { name, address }: StoreMember): Promise<void> {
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
    await session.finder.pause(LOOK_EVERY_MS);
  }
  throw new SeqError('TIMEOUT', `its data is put aside, but ${word}; run the command again once it is up`, { definite: true });
}

/** A store that runs and waits to be added. */
export interface Joiner {
  readonly clusterId: string;
  readonly id: number;
  readonly name: string;
  readonly nodeUuid: string;
  readonly peerAddress: string;
  readonly address: string;
}

/**
 * Asks the store at `address` who it is. Throws INVALID_ARGUMENT or UNAVAILABLE, with what to do, unless it is a joiner
 * of that name and cluster; one that is a member already passes, for a command may be repeated.
 */
export async function askJoiner(
  session: MemberSession,
  wanted: { readonly name: string; readonly address: string; readonly clusterId: string },
): Promise<Joiner> {
  const { name, address } = wanted;
  let why = '';
  const status = await session.finder.statusAt(address, (reason) => {
    why = reason;
  });
  if (status === undefined) {
    throw new SeqError('UNAVAILABLE', `${name} does not answer at ${address} (${why}): start it there first, with 'join: true' in its config`, {
      definite: true,
    });
  }
  const store = storeOf(status, address);
  requireSameCluster(status, wanted);
  if (status.name !== name) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `the store at ${address} is called ${status.name}, not ${name}: give its own name, or change 'name' in its config`,
    );
  }
  refuseUnfit(store, wanted);
  const { nodeId, nodeUuid, peerAddress } = store;
  // Its own word on how others reach it counts, not how this tool did.
  return { clusterId: status.clusterId, id: nodeId, name, nodeUuid, peerAddress, address: store.address };
}

export function storeOf(status: GetStatusResponse, address: string): StoreStatus {
  if (status.role?.$case === 'store') return status.role.value;
  throw new SeqError('INVALID_ARGUMENT', `${status.name} at ${address} is an AllocSvr: members are StoreSvrs, so give the 'listen' address of one`);
}

export function requireSameCluster(
  status: GetStatusResponse,
  { address, clusterId }: { readonly address: string; readonly clusterId: string },
): void {
  if (status.clusterId === clusterId) return;
  throw new SeqError(
    'INVALID_ARGUMENT',
    `${status.name} at ${address} is of cluster ${status.clusterId}, this one is ${clusterId}: set 'cluster' in its config and give it an empty dataDir`,
  );
}

function refuseUnfit({ standing, quarantine }: StoreStatus, { name, address }: { readonly name: string; readonly address: string }): void {
  if (quarantine !== undefined) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${name} at ${address} is quarantined (${quarantine.reason}): bring it back with 'seqctl member replace ${name}'`,
    );
  }
  if (standing === 'removed') {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${name} at ${address} was removed with the data that it has: give it an empty dataDir and 'join: true' in its config, and start it again`,
    );
  }
}
