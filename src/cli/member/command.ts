import { SeqError } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { parseName } from '../../model/ids.ts';
import { memberNamed, requirePromotable, requireRemovable } from '../../model/member-checks.ts';
import { AdminServiceService as Admin, type StoreMember } from '../../rpc/gen/seqsvr/v1/admin.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  type ConnectionArgs,
  DRY_RUN,
  parseConnection,
  WAIT,
  WAIT_DEFAULT,
  WAITING_OPTIONS,
  YES,
  parseTarget,
} from '../connect/connection.ts';
import { checkAdd, checkChange, checkUpdate } from './checks.ts';
import { memberConfig } from './config.ts';
import { memberReplace } from './replace.ts';
import { MEMBER_COLUMNS, memberRow, printMember, promotionProgress } from './rows.ts';
import { reportOutdatedContexts } from './outdated-contexts.ts';
import { reportStaleConfigs } from './stale-configs.ts';
import { fetchJoiningMember, type JoinArgs, type JoiningMember, type MemberArgs } from './target.ts';
import { print } from '../print/output.ts';
import { renderTable } from '../print/table.ts';
import { withSession } from '../connect/session.ts';
import { bestOf, leaderOf } from '../../admin/store-finder.ts';
import { confirm, printDryRun, type Streams } from '../print/terminal.ts';
import { WATCH_OPTIONS, watching } from '../connect/watch.ts';

const NAME = { type: 'string', demandOption: true, describe: "Member name, as shown by 'member list'" } as const;

const START_WAIT =
  'The command waits for the new store to answer: until --timeout, or for up to 15s without that flag.';

/** `seqctl member ...` */
export const memberCommand = defineNoun({
  options: WAITING_OPTIONS,
  examples: { '$0 member add store-4 10.0.0.4:7071': 'Add a running StoreSvr to the cluster' },
  lookAt: 'member list',
  seeAlso: ['cluster status', 'leader show', 'store recover'],
  commands: [
    defineCommand({
      usage: 'list',
      summary: 'List all StoreSvrs with their roles and replication progress',
      options: WATCH_OPTIONS,
      examples: { '$0 member list -o json': 'List members as JSON (64-bit values are strings)' },
      hasIds: true,
      run: (args, streams) => watching(args, streams, memberList),
    }),
    defineCommand({
      usage: 'add <name> <addr>',
      summary: "Add a StoreSvr that was started with 'join: true'; it becomes a voter once it has caught up",
      positionals: {
        name: { type: 'string', demandOption: true, describe: "The 'name' in the new member's config" },
        addr: {
          type: 'string',
          demandOption: true,
          describe: "The host:port at which its 'listen' port is reachable",
        },
      },
      options: {
        learner: {
          type: 'boolean',
          default: false,
          describe: "Keep it a non-voting learner until 'member promote'",
        },
        wait: WAIT,
        'dry-run': DRY_RUN,
      },
      examples: {
        '$0 member add store-4 10.0.0.4:7071': 'Add store-4 and wait until it is a voter',
        '$0 member add store-4 10.0.0.4:7071 --learner': 'Add store-4 as a non-voting member',
      },
      epilogue: START_WAIT,
      isChange: true,
      run(args, streams) {
        const waits = args.wait && !args.learner;
        const options = {
          ...parseConnection(args, waits ? WAIT_DEFAULT : undefined),
          name: args.name,
          address: args.addr,
          isLearner: args.learner,
          isDryRun: args['dry-run'],
        };
        return memberAdd({ ...options, waits }, streams);
      },
    }),
    defineCommand({
      usage: 'promote <name>',
      summary: 'Promote a learner that has caught up to a voter',
      positionals: { name: NAME },
      options: { 'dry-run': DRY_RUN },
      examples: { '$0 member promote store-4': 'Promote a member that was added with --learner' },
      isChange: true,
      completes: 'members',
      run: (args, streams) =>
        memberPromote({ ...parseConnection(args), name: args.name, isDryRun: args['dry-run'] }, streams),
    }),
    defineCommand({
      usage: 'remove <name>',
      summary: 'Permanently remove a StoreSvr (exit code 5 if too few healthy voters would remain)',
      positionals: { name: NAME },
      options: { wait: WAIT, yes: YES, 'dry-run': DRY_RUN },
      examples: {
        '$0 member remove store-4': 'Remove store-4 after confirmation',
        '$0 member remove store-4 --yes': 'Remove store-4 without confirmation',
      },
      isChange: true,
      completes: 'members',
      run(args, streams) {
        const options = {
          ...parseConnection(args, args.wait ? WAIT_DEFAULT : undefined),
          name: args.name,
          waits: args.wait,
          isDryRun: args['dry-run'],
        };
        return memberRemove({ ...options, isConfirmed: args.yes }, streams);
      },
    }),
    defineCommand({
      usage: 'replace <name> [newname] [addr]',
      summary: 'Replace a StoreSvr or its data without reducing the number of voters',
      positionals: {
        name: NAME,
        newname: {
          type: 'string',
          describe: 'Name of the replacement (default: the same node with new data)',
        },
        addr: {
          type: 'string',
          describe: "The host:port at which the replacement's 'listen' port is reachable",
        },
      },
      options: { wait: WAIT, yes: YES, 'dry-run': DRY_RUN },
      examples: {
        '$0 member replace store-2': 'Rejoin store-2, which is quarantined or waiting to join with an empty dataDir',
        '$0 member replace store-2 store-4 10.0.0.4:7071': 'Replace store-2 with store-4, which is waiting to join',
      },
      epilogue: START_WAIT,
      isChange: true,
      completes: 'members',
      run(args, streams) {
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
      },
    }),
    defineCommand({
      usage: 'update <name>',
      summary: 'Update the advertised addresses of a stopped StoreSvr (does not change where it listens)',
      positionals: { name: NAME },
      options: {
        'peer-address': { type: 'string', describe: 'New host:port for other StoreSvrs', requiresArg: true },
        address: { type: 'string', describe: 'New host:port of the store API', requiresArg: true },
        'dry-run': DRY_RUN,
      },
      examples: {
        '$0 member update store-2 --peer-address 10.0.0.9:7081 --address 10.0.0.9:7071':
          'Record that store-2 has moved with its data',
      },
      isChange: true,
      completes: 'members',
      run(args, streams) {
        const options = {
          ...parseConnection(args),
          name: args.name,
          peerAddress: args['peer-address'],
          address: args.address,
          isDryRun: args['dry-run'],
        };
        return memberUpdate(options, streams);
      },
    }),
    defineCommand({
      usage: 'config <name> [addr]',
      summary: 'Write the config file of a new or replacement StoreSvr',
      positionals: {
        name: { type: 'string', demandOption: true, describe: 'Name of the store' },
        addr: { type: 'string', describe: 'Its host:port (default: the address that it had)' },
      },
      options: {
        out: {
          type: 'string',
          demandOption: true,
          describe: 'Output file (must not exist)',
          requiresArg: true,
        },
        from: {
          type: 'string',
          describe: 'Config file of any store, from which to copy TLS and timing settings',
          requiresArg: true,
        },
        'peer-address': {
          type: 'string',
          describe: 'Its host:port for other StoreSvrs (default: as before, or PORT+10)',
          requiresArg: true,
        },
        'data-dir': {
          type: 'string',
          describe: 'Its data directory (default: as in --from, or /var/lib/seqsvr/NAME)',
          requiresArg: true,
        },
        'dry-run': DRY_RUN,
      },
      examples: {
        '$0 member config store-2 --from store-2.yaml --out new.yaml':
          'Prepare store-2 to rejoin after its disk was replaced',
        '$0 member config store-4 10.0.0.4:7071 --out store-4.yaml': 'Prepare a store on a new machine',
      },
      isChange: true,
      run(args, streams) {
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
      },
    }),
  ],
});

/** `seqctl member list`. Without a leader, it uses the store with the highest applied index. */
function memberList(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, async ({ finder }) => {
    const stores = await finder.search();
    const leader = leaderOf(stores);
    const best = bestOf([...(await finder.inspect(leader === undefined ? [] : [leader.address])), ...stores]);
    if (best === undefined)
      throw new SeqError('UNAVAILABLE', 'no store that answers is a member of a cluster', { definite: true });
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
export function memberAdd(
  args: JoinArgs & { readonly address: string; readonly isLearner: boolean },
  streams: Streams,
): Promise<number> {
  const name = parseName(args.name, 'NAME');
  const address = parseTarget(args.address, 'ADDR');
  return withSession(args, async (session) => {
    const clusterId = await session.clusterId();
    const joining = await fetchJoiningMember(session, { name, address, clusterId });
    const isNew = ({ nodeUuid }: StoreMember): boolean => nodeUuid === joining.nodeUuid;
    const request = { ...joining, isLearner: args.isLearner, replacesId: 0 };
    // A repeated command resumes where the previous one stopped.
    const { members: before } = await session.list();
    const isAdded = before.some(isNew);
    if (!isAdded) await checkAdd(session, joining);
    if (args.isDryRun) {
      const change = isAdded ? `nothing changes: ${name} is a member already` : addText(joining, args.isLearner);
      return printDryRun(streams, args, { command: 'member add', change });
    }
    if (!isAdded) {
      await session.change(
        (channel, options) => channel.call(Admin.addMember, request, options),
        (members) => members.some(isNew),
      );
    }
    if (args.waits && !args.isLearner)
      await session.until(`the promotion of ${name}`, (members) => promotionProgress(members.find(isNew), name));
    await printMember(session, streams, { args, kind: 'MemberAdded', is: isNew });
    args.updateContext?.();
    reportOutdatedContexts(streams.output, { before, added: address });
    return EXIT.ok;
  });
}

/** `seqctl member promote NAME`. */
function memberPromote(args: MemberArgs, streams: Streams): Promise<number> {
  const name = parseName(args.name, 'NAME');
  return withSession(args, async (session) => {
    const isTarget = (member: StoreMember): boolean => member.name === name;
    const learner = await checkChange(session, ({ members }) => {
      const member = memberNamed(members, name);
      requirePromotable(member);
      return member;
    });
    if (args.isDryRun) return printDryRun(streams, args, { command: 'member promote', change: promoteText(learner) });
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
  return withSession(args, async (session) => {
    const before = await checkChange(session, ({ members }) => {
      requireRemovable(memberNamed(members, name), members);
      return members;
    });
    const { id, nodeUuid, address } = memberNamed(before, name);
    const effect = 'its data directory never counts again, and its process ends';
    // This text is part of the released JSON output.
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
    reportOutdatedContexts(streams.output, { before, removed: address });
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
  return withSession(args, async (session) => {
    const isTarget = (member: StoreMember): boolean => member.name === name;
    const isUpdated = (member: StoreMember | undefined): boolean =>
      (peerAddress === '' || member?.peerAddress === peerAddress) && (address === '' || member?.address === address);
    const { member, warnings } = await checkUpdate(session, { name, peerAddress, address });
    for (const warning of warnings) streams.output.talk(`warning: ${warning}`);
    const change = updateText(member, { peerAddress, address });
    if (args.isDryRun) return printDryRun(streams, args, { command: 'member update', change });
    const { members: before } = await session.list();
    await session.change(
      (channel, options) => channel.call(Admin.updateMember, { name, peerAddress, address }, options),
      (members) => isUpdated(members.find(isTarget)),
    );
    await printMember(session, streams, { args, kind: 'MemberUpdated', is: isTarget });
    if (address !== '') reportOutdatedContexts(streams.output, { before, removed: member.address, added: address });
    return EXIT.ok;
  });
}

function addText({ name, id, address }: JoiningMember, isLearner: boolean): string {
  const then = isLearner ? 'it stays a learner until it is promoted' : 'it becomes a voter once it has caught up';
  return `this adds ${name} (id ${id}) at ${address}: ${then}`;
}

function promoteText({ name, id, lag }: StoreMember): string {
  return `this makes ${name} (id ${id}) a voter; it is ${lag} entries behind`;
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
