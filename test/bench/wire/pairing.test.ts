import { expect } from 'chai';
import { GetRouteRequest, OpsFrame, OpsReply } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { pairsOf } from './pairing.ts';
import { grpcMessage } from './exchange-parser.ts';
import { type Segment, segmentsOf } from './segments.ts';

const [SERVER, CLIENT] = [20_000, 40_000];
const PREFACE = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
const NOTHING = Buffer.alloc(0);
type Step = readonly [atMs: number, fromPort: number, ...parts: Buffer[]];

describe('pairing requests with responses in a packet capture', () => {
  const exchanged = (...steps: Step[]) => paired(connection([0, CLIENT, PREFACE], ...steps));

  it('does not treat HEADERS or control frames as responses, whatever their payload', () => {
    const others = [1, 4, 6, 8].map((type) => http2(reply(1), { type }));
    expect(exchanged([1, CLIENT, http2(ask(1))], [2, SERVER, ...others], [5, SERVER, http2(reply(1))])).to.equal(
      '1 in 4',
    );
  });

  it('pairs messages that share a segment or a DATA frame by their ids', () => {
    const both = http2(Buffer.concat([ask(1, 2), ask(2, 3)]));
    expect(
      exchanged(
        [1, CLIENT, both],
        [2, CLIENT, http2(ask(3))],
        [4, SERVER, http2(reply(3)), http2(reply(2, 3))],
        [9, SERVER, http2(reply(1, 2))],
      ),
    ).to.equal('1 in 2, 3 in 3, 2 in 8');
  });

  it('measures latency to the last byte of a response split across segments and DATA frames', () => {
    const bytes = Buffer.concat([http2(reply(1).subarray(0, 3)), http2(reply(1).subarray(3))]);
    for (let cut = 1; cut < bytes.length; cut += 1) {
      expect(
        exchanged([1, CLIENT, http2(ask(1))], [2, SERVER, bytes.subarray(0, cut)], [7, SERVER, bytes.subarray(cut)]),
      ).to.equal('1 in 6');
    }
  });

  it('times each part of a frame that is answered in parts, and reports the part without an answer', () => {
    expect(
      exchanged([1, CLIENT, http2(ask(1, 6))], [2, SERVER, http2(reply(1, 3))], [9, SERVER, http2(reply(1, 2))]),
    ).to.equal('3 in 1, 2 in 8, 1 in Infinity');
  });

  it('keeps streams apart, skips padding and ignores other methods', () => {
    const route = http2(grpcMessage(GetRouteRequest.encode({ setsVersion: 1n }).finish()), { stream: 5 });
    const padded = http2(Buffer.concat([Buffer.of(2), reply(1), Buffer.alloc(2)]), { flags: 8 });
    expect(
      exchanged([1, CLIENT, route, http2(ask(1))], [2, CLIENT, http2(ask(1, 2), { stream: 3 })], [5, SERVER, padded]),
    ).to.equal('1 in 4, 2 in Infinity');
  });

  for (const [name, order, expected] of [
    ['pairs the segments of a complete capture', [0, 1, 2, 3, 4, 5], '1 in 3, 2 in 6'],
    ['ignores a retransmission', [0, 1, 2, 2, 3, 4, 4, 5], '1 in 3, 2 in 6'],
    ['buffers an out-of-order segment', [0, 1, 2, 3, 5, 4], '1 in 3, 2 in 2'],
    ['pairs nothing after a dropped packet', [0, 1, 2, 3, 5], '1 in Infinity, 2 in Infinity'],
    ['ignores a connection that is older than the capture', [2, 3, 4, 5], ''],
  ] as const) {
    it(name, () => {
      const segments = connection(
        [1, CLIENT, PREFACE, http2(ask(1))],
        [2, CLIENT, http2(ask(2, 2))],
        [4, SERVER, http2(reply(1))],
        [8, SERVER, http2(reply(2, 2))],
      );
      expect(paired(order.map((at) => segments[at]!))).to.equal(expected);
    });
  }

  it('segmentsOf reads time, ports and payload from a pcap file, and throws for another format', () => {
    const file = '4d3cb2a1 02000400 00000000 00000000 00000400 01000000';
    const record = '02000000 20a10700 3c000000 3c000000 000000000000 000000000000 0800';
    const packet =
      '4500002e 00004000 40060000 7f000001 7f000001 9c404e20 00000007 00000001 60180200 00000000 01010101 6869';
    const pcap = Buffer.from((file + record + packet + record + packet).replaceAll(' ', ''), 'hex');
    const segment = {
      atMs: 2_000.5,
      fromPort: CLIENT,
      toPort: SERVER,
      sequence: 7,
      isSyn: false,
      payload: Buffer.from('hi'),
    };
    expect([...segmentsOf(pcap)]).to.deep.equal([segment, segment]);
    expect(() => [...segmentsOf(pcap.subarray(1))]).to.throw('not a little-endian Ethernet pcap');
  });
});

function paired(segments: readonly Segment[]): string {
  return pairsOf(segments, [SERVER])
    .map(({ opCount, latencyMs }) => `${opCount} in ${latencyMs}`)
    .join(', ');
}

/** Returns two SYNs and a segment for each step. The sequence numbers wrap around early. */
function connection(...steps: Step[]): Segment[] {
  const sequences = new Map<number, number>();
  const handshake: Step[] = [
    [0, CLIENT],
    [0, SERVER],
  ];
  return [...handshake, ...steps].map(([atMs, fromPort, ...parts]) => {
    const [payload, isSyn, sequence] = [
      Buffer.concat(parts),
      parts.length === 0,
      sequences.get(fromPort) ?? 2 ** 32 - 10,
    ];
    sequences.set(fromPort, (sequence + payload.length + Number(isSyn)) >>> 0);
    return { atMs, fromPort, toPort: SERVER + CLIENT - fromPort, sequence, isSyn, payload };
  });
}

function http2(payload: Buffer, { type = 0, flags = 0, stream = 1 } = {}): Buffer {
  return Buffer.concat([Buffer.of(0, 0, payload.length, type, flags, 0, 0, 0, stream), payload]);
}

function ask(id: number, length = 1): Buffer {
  return grpcMessage(
    OpsFrame.encode({ ...OpsFrame.decode(NOTHING), id, uids: Array.from({ length }, () => 7n) }).finish(),
  );
}

function reply(id: number, length = 1): Buffer {
  return grpcMessage(
    OpsReply.encode({ ...OpsReply.decode(NOTHING), id, epoch: 2n, seqs: Array.from({ length }, () => 7n) }).finish(),
  );
}
