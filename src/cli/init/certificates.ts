import { join } from 'node:path';
import { SeqError } from '../../base/errors.ts';
import type { Random } from '../../base/random.ts';
import { readPemFile } from '../../daemon/tls-files.ts';
import { splitAddress } from '../../model/address.ts';
import { NODE_DAYS, validityFrom } from '../cert/lifetime.ts';
import type { KeyedCertificate } from '../cert/x509.ts';
import type { NewFile } from './host-bundle.ts';
import type { InitFile } from './configs.ts';
import { ROOTS } from '../cert/roots.ts';

/** A CA lasts longer if that is needed for one renewal. */
const CA_DAYS = 3_650;
/** This directory and ROOTS sit next to those of the nodes, so no node may have their names. */
export const ADMIN = 'admin';
/** The hosts that local hooks and probes use to reach a node. */
const LOCAL_HOSTS = ['localhost', '127.0.0.1', '::1'];

type Roots = Readonly<Record<'callers' | 'peers', KeyedCertificate>>;

interface IssueOptions {
  readonly random: Random;
  readonly nowMs: number;
  /** The lifetime of each certificate but the CAs'. Defaults to NODE_DAYS. */
  readonly days?: number | undefined;
}

/**
 * Creates a client CA, a peer CA, and a directory for each node and for one operator. Each directory holds only what
 * its owner needs. Throws INVALID_ARGUMENT if a node has a reserved name.
 */
export async function initTls(
  nodes: readonly InitFile[],
  { random, nowMs, days = NODE_DAYS }: IssueOptions,
): Promise<NewFile[]> {
  const taken = nodes.find(({ name }) => name === ROOTS || name === ADMIN);
  if (taken !== undefined)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `with --tls a node must not be named ${ROOTS} or ${ADMIN}: these are folders of certificates; got ${taken.name}`,
    );
  // Loaded on demand, because only --tls needs the X.509 library.
  const { makeCa, issueLeaf } = await import('../cert/x509.ts');
  const rootOf = (name: string): Promise<KeyedCertificate> =>
    makeCa({ name: `seqsvr-${name}`, validity: validityFrom(nowMs, Math.max(CA_DAYS, 2 * days)), random });
  const [callers, peers] = [await rootOf('callers'), await rootOf('peers')];
  const files = [...pair(join(ROOTS, 'callers', 'ca'), callers), ...pair(join(ROOTS, 'peers', 'ca'), peers)];
  files.push(...(await nodeCertificates(nodes, { callers, peers, random, nowMs, days })));
  const principal = { role: 'admin', name: ADMIN } as const;
  const admin = await issueLeaf({
    ca: callers,
    principal,
    hosts: [],
    isServer: false,
    validity: validityFrom(nowMs, days),
    random,
  });
  return [...files, ...folderOf(ADMIN, ADMIN, callers, admin)];
}

/** Creates a directory of certificates for each node. Throws INVALID_ARGUMENT if a root cannot sign them. */
export async function nodeCertificates(
  nodes: readonly Pick<InitFile, 'name' | 'role' | 'address'>[],
  { callers, peers, random, nowMs, days = NODE_DAYS }: Roots & IssueOptions,
): Promise<NewFile[]> {
  const { issueLeaf } = await import('../cert/x509.ts');
  const files: NewFile[] = [];
  for (const { name, role, address } of nodes) {
    const hosts = [...new Set([splitAddress(address).host.replace(/^\[(.*)\]$/, '$1'), ...LOCAL_HOSTS])];
    const issue = (ca: KeyedCertificate): Promise<KeyedCertificate> =>
      issueLeaf({
        ca,
        principal: { role, name },
        hosts,
        isServer: true,
        validity: validityFrom(nowMs, days),
        random,
      });
    files.push(...folderOf(name, name, callers, await issue(callers)));
    if (role === 'store') files.push(...folderOf(join(name, 'peers'), name, peers, await issue(peers)));
  }
  return files;
}

/** Reads the roots that initTls() created. Throws INVALID_ARGUMENT if a file is missing. */
export function readRoots(folder: string): Roots {
  const read = (name: string): KeyedCertificate => ({
    cert: readPemFile(join(folder, name, 'ca.crt')),
    key: readPemFile(join(folder, name, 'ca.key')),
  });
  return { callers: read('callers'), peers: read('peers') };
}

function folderOf(folder: string, name: string, root: KeyedCertificate, own: KeyedCertificate): NewFile[] {
  return [{ path: join(folder, 'ca.crt'), content: root.cert, mode: 0o644 }, ...pair(join(folder, name), own)];
}

function pair(path: string, { cert, key }: KeyedCertificate): NewFile[] {
  return [
    { path: `${path}.crt`, content: cert, mode: 0o644 },
    { path: `${path}.key`, content: key, mode: 0o600 },
  ];
}
