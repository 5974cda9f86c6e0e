import { systemClock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import type { StoreMember } from '../../rpc/gen/seqsvr/v1/admin.ts';
import type { NodeAnswer } from '../../admin/cluster-health.ts';
import { adminAddressOf, requestDebugPage, textOf } from '../connect/admin-client.ts';
import { ATTEMPT_LIMIT_MS } from '../../admin/cluster-search.ts';
import { type ConnectionArgs, withinTimeout } from '../connect/connection.ts';
import { inspect } from '../connect/session.ts';
import type { Streams } from '../print/terminal.ts';

/** The time for finding the nodes whose config names a former member. */
const SEARCH_LIMIT_MS = 2_000;

/**
 * Lists the files that still name `address`. It asks the other members, because the endpoint may be the one that left.
 */
export async function reportStaleConfigs(
  args: ConnectionArgs,
  { output }: Streams,
  { address, members }: { readonly address: string; readonly members: readonly Pick<StoreMember, 'address'>[] },
): Promise<void> {
  const endpoints = members.map((member) => member.address).filter((other) => other !== address);
  for (const line of await staleConfigAdvice({ ...args, endpoints }, address)) output.talk(line);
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
async function storesNamedBy(answer: NodeAnswer, args: ConnectionArgs): Promise<readonly string[] | undefined> {
  const admin = adminAddressOf(answer);
  if (admin === undefined) return undefined;
  return requestDebugPage(
    {
      admin,
      path: '/debug/config',
      tls: args.tls,
      timeoutMs: withinTimeout(args, ATTEMPT_LIMIT_MS),
      clock: systemClock,
    },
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
