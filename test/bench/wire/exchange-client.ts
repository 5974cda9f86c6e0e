import { connect } from 'node:http2';
import { OpsFrame, OpsReply, SeqServiceService } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { pause } from '../../harness/until.ts';
import type { Connection } from '../clients/connections.ts';
import { UIDS_PER_SECTION } from '../servers/seqsvr.ts';
import { grpcMessage, grpcParser } from './exchange-parser.ts';

const ATTEMPTS_MAX = 100;
const RETRY_AFTER_MS = 10;
const UID_BYTES = 8;
/** Ids from here on take four bytes, so that a frame can be patched into a copy of a template. */
const FIRST_ID = 2 ** 21;
const ID_BYTES = 4;
const ID_OFFSET = 6;

/**
 * Sends each call as a frame of its own, however many are unanswered. Our client would hold calls back while the
 * server stalls, and the wire would not show their wait. A refused call goes to the other AllocSvr.
 */
export async function openExchange([home, away]: readonly [string, string]): Promise<Connection> {
  const streams = await Promise.all([openStream(home), openStream(away)]);
  const owners = new Map<number, 0 | 1>();
  const next = async (uid: number): Promise<void> => {
    const section = Math.floor(uid / UIDS_PER_SECTION);
    for (let attempt = 1; ; attempt += 1) {
      const owner = owners.get(section) ?? 0;
      const [refusal] = (await streams[owner].ask(uid)).errors;
      if (refusal === undefined) return;
      if (attempt === ATTEMPTS_MAX) throw new Error(`uid ${uid} got no number`, { cause: refusal.error });
      owners.set(section, owner === 0 ? 1 : 0);
      if (attempt > 1) await pause(RETRY_AFTER_MS);
    }
  };
  const close = (): void => {
    for (const stream of streams) stream.close();
  };
  return { call: next, close };
}

async function openStream(address: string): Promise<{ ask(uid: number): Promise<OpsReply>; close(): void }> {
  let template = templateOf(undefined);
  let nextId = FIRST_ID;
  const waiting = new Map<number, { resolve(reply: OpsReply): void; reject(error: Error): void }>();
  const fail = (error: Error): void => {
    for (const call of waiting.values()) call.reject(error);
  };
  const onReply = (body: Buffer): void => {
    const reply = OpsReply.decode(body);
    const news = reply.routing ?? reply.routingDelta;
    if (news !== undefined) template = templateOf(news.version);
    if (reply.seqs.length === 0) return;
    waiting.get(reply.id)?.resolve(reply);
    waiting.delete(reply.id);
  };
  const session = connect(`http://${address}`).on('error', fail);
  const stream = session.request({
    ':method': 'POST',
    ':path': SeqServiceService.exchange.path,
    'content-type': 'application/grpc',
    te: 'trailers',
  });
  stream.on('data', grpcParser(onReply)).on('error', fail);
  stream.on('trailers', (trailers) =>
    stream.destroy(new Error(`${address} ended the stream: ${String(trailers['grpc-message'])}`)),
  );
  stream.on('end', () => stream.destroy(new Error(`${address} ended the stream`)));
  const ask = (uid: number): Promise<OpsReply> => {
    if (stream.destroyed) return Promise.reject(stream.errored ?? new Error(`the stream to ${address} is closed`));
    const id = nextId++;
    const frame = Buffer.from(template);
    for (let at = 0; at < ID_BYTES; at += 1)
      frame[ID_OFFSET + at] = ((id >> (7 * at)) & 127) | (at < ID_BYTES - 1 ? 128 : 0);
    frame.writeUInt32LE(uid, frame.length - UID_BYTES);
    stream.write(frame);
    return new Promise((resolve, reject) => void waiting.set(id, { resolve, reject }));
  };
  // A server ends a stream whose first message does not arrive soon. The reply, even a refusal, brings the routing
  // table.
  await ask(0);
  return { ask, close: () => session.destroy() };
}

/** Encodes a frame that begins with its id and ends with its uid. */
function templateOf(routingVersion: OpsFrame['routingVersion']): Buffer {
  const frame = { ...OpsFrame.decode(Buffer.alloc(0)), id: FIRST_ID, routingVersion, uids: [2n ** 32n - 1n] };
  const bytes = Buffer.from(OpsFrame.encode(frame).finish());
  // The generated encoder also writes the empty columns that follow the uids.
  return grpcMessage(bytes.subarray(0, bytes.lastIndexOf('ffffffff00000000', 'hex') + UID_BYTES));
}
