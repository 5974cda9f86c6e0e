import { systemClock as clock } from '../../base/clock.ts';
import { invalid, show } from '../../base/errors.ts';
import type { TlsFiles } from '../../config/tls.ts';
import { RefusedError } from '../../daemon/exit.ts';
import { isDialable, splitAddress } from '../../model/address.ts';
import { processHosts } from '../../rpc/client/host-cache.ts';
import { ATTEMPT_LIMIT_MS } from '../../admin/cluster-search.ts';
import { certifiedNodeAt } from '../../admin/inspection.ts';
import type { Output } from '../print/output.ts';
import type { GetStatusResponse } from '../../rpc/gen/seqsvr/v1/admin.ts';
import { withSession } from './session.ts';

/** A running node that belongs, or may belong, to a cluster that must be stopped. */
export interface LiveNode {
  readonly name: string;
  readonly address: string;
  /** False for a TLS node that did not reveal its cluster, because its CA or its caller's is another. */
  readonly isCertain: boolean;
}

/** Asks each address once. Nodes that report a cluster outside `clusterIds` are left out. */
export async function liveNodes(
  addresses: readonly string[],
  { clusterIds, tls }: { readonly clusterIds: readonly string[]; readonly tls: TlsFiles | undefined },
): Promise<LiveNode[]> {
  const identify = async (address: string): Promise<LiveNode[]> => {
    // A slow name server must not make a running node look stopped.
    await processHosts.preload([address]);
    // Detect TLS first, because a plaintext call to a TLS port only causes a protocol error.
    const certified = await certifiedNodeAt(address, clock);
    const status = certified === undefined ? await statusAt(address) : tls && (await statusAt(address, tls));
    if (status !== undefined)
      return clusterIds.includes(status.clusterId) ? [{ name: status.name, address, isCertain: true }] : [];
    return certified === undefined ? [] : [{ name: certified.name, address, isCertain: false }];
  };
  return (await Promise.all([...new Set(addresses)].map(identify))).flat();
}

async function statusAt(address: string, tls?: TlsFiles): Promise<GetStatusResponse | undefined> {
  const args = { endpoints: [address], timeoutMs: ATTEMPT_LIMIT_MS, tls: tls && { ...tls, tokenFile: undefined } };
  return withSession({ ...args, skipsProbe: true }, ({ finder }) => finder.statusAt(address));
}

interface StopRequirement {
  /** The addresses of --ignore-nodes. They never cover a node that has named the cluster. */
  readonly ignored: readonly string[];
  /** Words the refusal for a list of running nodes. */
  readonly refusal: (nodes: string) => string;
  readonly output: Output;
}

/** Throws RefusedError unless the operator has vouched for every one of these nodes. */
export function requireStopped(nodes: readonly LiveNode[], { ignored, refusal, output }: StopRequirement): void {
  const listOf = (some: readonly LiveNode[]): string =>
    some.map(({ name, address }) => `${name} at ${address}`).join(', ');
  const isIgnored = ({ address }: LiveNode): boolean =>
    [address, splitAddress(address).host].some((form) => ignored.includes(form.toLowerCase()));
  if (nodes.some(({ isCertain }) => isCertain)) throw new RefusedError(`nothing was done: ${refusal(listOf(nodes))}`);
  if (!nodes.every(isIgnored))
    throw new RefusedError(
      `nothing was done: the nodes at the addresses of ${listOf(nodes.filter((node) => !isIgnored(node)))} do not ` +
        'reveal their cluster without its certificates. Check their configs. Stop them permanently if they belong to ' +
        `the old cluster, and otherwise pass --ignore-nodes ${nodes.map(({ address }) => address).join()}`,
    );
  if (nodes.length > 0) output.talk(`warning: ignoring ${listOf(nodes)}; numbers repeat if that is the old cluster`);
}

/** Parses a list of HOST:PORT, or HOST for all its ports. Throws INVALID_ARGUMENT. */
export function parseIgnoredNodes(text: string | undefined): string[] {
  const addresses = text?.split(',').map((address) => address.trim().toLowerCase()) ?? [];
  const bad = addresses.find((address) => !isDialable(address) && !isDialable(`${address}:1`));
  if (bad !== undefined) throw invalid(`--ignore-nodes must be a list of HOST:PORT or HOST, got ${show(bad)}`);
  return addresses;
}
