const MAGIC_NANOSECONDS = 0xa1b23c4d;
const LINK_ETHERNET = 1;
const FILE_HEADER_BYTES = 24;
const RECORD_HEADER_BYTES = 16;
const ETHERNET_HEADER_BYTES = 14;
const FLAG_SYN = 2;

export interface Segment {
  /** Unix time, exact to a quarter of a microsecond. */
  readonly atMs: number;
  readonly fromPort: number;
  readonly toPort: number;
  readonly sequence: number;
  readonly isSyn: boolean;
  readonly payload: Buffer;
}

/** Reads a pcap file that holds only TCP over IPv4. */
export function* segmentsOf(pcap: Buffer): Generator<Segment> {
  if (pcap.readUInt32LE(0) !== MAGIC_NANOSECONDS || pcap.readUInt32LE(20) !== LINK_ETHERNET) {
    throw new Error('the capture is not a little-endian Ethernet pcap with nanoseconds');
  }
  for (let at = FILE_HEADER_BYTES; at < pcap.length;) {
    const end = at + RECORD_HEADER_BYTES + pcap.readUInt32LE(at + 8);
    const ip = at + RECORD_HEADER_BYTES + ETHERNET_HEADER_BYTES;
    const tcp = ip + (pcap.readUInt8(ip) & 15) * 4;
    yield {
      atMs: pcap.readUInt32LE(at) * 1_000 + pcap.readUInt32LE(at + 4) / 1e6,
      fromPort: pcap.readUInt16BE(tcp),
      toPort: pcap.readUInt16BE(tcp + 2),
      sequence: pcap.readUInt32BE(tcp + 4),
      isSyn: (pcap.readUInt8(tcp + 13) & FLAG_SYN) !== 0,
      payload: pcap.subarray(tcp + (pcap.readUInt8(tcp + 12) >> 4) * 4, end),
    };
    at = end;
  }
}

/** Restores one direction of a connection. Even loopback repeats and reorders segments. Nothing passes a gap. */
export class Reassembler {
  readonly #early = new Map<number, Buffer>();
  #next: number;

  constructor(synSequence: number) {
    this.#next = (synSequence + 1) >>> 0;
  }

  /** Returns the bytes that this segment makes readable. */
  push({ sequence, payload }: Segment): Buffer[] {
    const seenBytes = (this.#next - sequence) | 0;
    if (payload.length === 0 || seenBytes >= payload.length) return [];
    if (seenBytes < 0) {
      this.#early.set(sequence, payload);
      return [];
    }
    const readable: Buffer[] = [];
    for (
      let bytes: Buffer | undefined = payload.subarray(seenBytes);
      bytes !== undefined;
      bytes = this.#early.get(this.#next)
    ) {
      readable.push(bytes);
      this.#early.delete(this.#next);
      this.#next = (this.#next + bytes.length) >>> 0;
    }
    return readable;
  }
}
