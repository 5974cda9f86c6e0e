import { createSocket } from 'node:dgram';
import { type Api, keyOf } from './api.ts';
import { NODE_ADDRESS } from './network.ts';

const HEADER_BYTES = 12;
const TYPE_A = 1;
const [FOUND, NOT_FOUND] = [0x8580, 0x8583];
const CLUSTER_NAME = /^(?:([^.]+)\.)?([^.]+)\.([^.]+)\.svc\.cluster\.local$/;

/** How long CoreDNS keeps an answer, also one that a name does not exist. */
export const DNS_CACHE_MS = 30_000;

/** Answers for Services and for the pods of headless Services (RFC 1035), from the objects of the real controllers. */
export function serveDns(api: Api, cacheMs: () => number): void {
  const cache = new Map<string, { readonly addresses: string[]; readonly atMs: number }>();
  const resolve = (name: string): string[] => {
    const known = cache.get(name);
    if (known !== undefined && performance.now() - known.atMs < cacheMs()) return known.addresses;
    const addresses = addressesOf(api, name);
    cache.set(name, { addresses, atMs: performance.now() });
    return addresses;
  };
  const socket = createSocket('udp4');
  socket.on('message', (query, { port, address }) => {
    const labels = [];
    let at = HEADER_BYTES;
    for (; query[at]! > 0; at += query[at]! + 1) labels.push(query.toString('latin1', at + 1, at + 1 + query[at]!));
    const addresses = resolve(labels.join('.').toLowerCase());
    const records = query.readUInt16BE(at + 1) === TYPE_A ? addresses.map(recordOf) : [];
    const header = Buffer.alloc(HEADER_BYTES);
    const fields = [query.readUInt16BE(0), addresses.length > 0 ? FOUND : NOT_FOUND, 1, records.length];
    for (const [index, field] of fields.entries()) header.writeUInt16BE(field, 2 * index);
    // The asking pod may be gone by now, which needs no handling.
    socket.send([header, query.subarray(HEADER_BYTES, at + 5), ...records], port, address, () => undefined);
  });
  socket.bind(53, NODE_ADDRESS);
}

function addressesOf(api: Api, name: string): string[] {
  const [, host, serviceName = '', namespace] = CLUSTER_NAME.exec(name) ?? [];
  const service = api.services.get(keyOf(namespace, serviceName));
  if (service === undefined) return [];
  if (service.spec.clusterIP !== 'None') return host === undefined ? [service.spec.clusterIP] : [];
  return [...api.slices.values()]
    .filter(
      ({ metadata }) =>
        metadata.namespace === namespace && metadata.labels?.['kubernetes.io/service-name'] === serviceName,
    )
    .flatMap(({ endpoints }) => endpoints ?? [])
    .filter(({ conditions, hostname }) => conditions.ready && (host === undefined || host === hostname))
    .flatMap(({ addresses }) => addresses);
}

/** A pointer to the question's name, type A, class IN, a TTL of 5 s, and the address. */
function recordOf(address: string): Buffer {
  return Buffer.from([0xc0, HEADER_BYTES, 0, TYPE_A, 0, 1, 0, 0, 0, 5, 0, 4, ...address.split('.').map(Number)]);
}
