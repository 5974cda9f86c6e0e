import { join } from 'node:path';
import { Client, credentials } from '@grpc/grpc-js';
import protobuf from 'protobufjs';
import type { Port } from './cluster.ts';

const CALL_LIMIT_MS = 40_000;
const STABLE_WAIT_MS = 30_000;
/** Fields that differ from run to run. */
const CHANCE = new Set(['epoch', 'lastsMs', 'leftMs', 'token']);

/** The SeqService of a release, from the .proto files that it gave to its users. */
export function seqServiceOf(root: string): protobuf.Service {
  const files = new protobuf.Root();
  files.resolvePath = (_origin, target) => join(root, 'src', 'rpc', 'proto', target);
  return files.loadSync('seqsvr/v1/seq.proto').resolveAll().root.lookupService('seqsvr.v1.SeqService');
}

/**
 * Calls every unary method as a generated stub does, on counters that are unused and begin at `uid`. Returns each
 * method with its answer, in which only the type of a field that depends on chance is left.
 */
export async function callEveryMethod(
  service: protobuf.Service,
  { port, uid }: { readonly port: Port; readonly uid: number },
): Promise<(readonly [string, unknown])[]> {
  const { ca, key, cert } = port.tls;
  const secure = credentials.createSsl(Buffer.from(ca), Buffer.from(key), Buffer.from(cert));
  const client = new Client(`${port.host}:${port.port}`, secure, { 'grpc.ssl_target_name_override': 'localhost' });
  try {
    const answers: (readonly [string, unknown])[] = [];
    for (const [name, request] of requestsOf(uid)) {
      const text = JSON.stringify(await call(client, service.methods[name]!, request), (field, value: unknown) =>
        CHANCE.has(field) ? typeof value : value,
      );
      answers.push([name, JSON.parse(text)]);
    }
    return answers;
  } finally {
    client.close();
  }
}

function requestsOf(uid: number): readonly (readonly [string, object])[] {
  const key = `orders/${uid}`;
  const [user, inbox] = [{ uid: uid + 1 }, { key: `inbox/${uid}` }];
  const id = '0123456789abcdef'.repeat(2);
  return [
    ['Next', { uid, count: 5 }],
    ['NextMany', { uids: [uid, uid + 2] }],
    ['Advance', { uid, to: 50 }],
    ['Current', { uid, floor: 1, strict: true }],
    ['NextKey', { key, count: 5 }],
    ['NextManyKeys', { keys: [key] }],
    ['AdvanceKey', { key, to: 50 }],
    ['CurrentKey', { key }],
    ['Reserve', { ...user, id }],
    ['Settle', { ...user, id, seq: 1 }],
    ['Stable', { ...user, waitMs: STABLE_WAIT_MS }],
    ['ReserveMany', { items: [{ ...inbox, id }] }],
    ['SettleMany', { items: [{ ...inbox, id, seq: 1 }] }],
    ['StableMany', { items: [inbox], waitMs: STABLE_WAIT_MS }],
  ];
}

function call(client: Client, method: protobuf.Method, request: object): Promise<unknown> {
  const [asked, answered] = [method.resolvedRequestType!, method.resolvedResponseType!];
  return new Promise((resolve, reject) => {
    client.makeUnaryRequest(
      `/seqsvr.v1.SeqService/${method.name}`,
      (plain: object) => Buffer.from(asked.encode(asked.fromObject(plain)).finish()),
      (bytes) => answered.toObject(answered.decode(bytes), { longs: String, enums: String }),
      request,
      { deadline: Date.now() + CALL_LIMIT_MS },
      (error, answer) => (error === null ? resolve(answer) : reject(error)),
    );
  });
}
