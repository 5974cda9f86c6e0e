import { createHash } from 'node:crypto';
import { mkdir, open, readFile, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { hasCode, messageOf } from '../../base/errors.js';
import { type AllocId, type SectionId, toSectionId } from '../../model/ids.js';
import { digestFromWire, digestToWire, epochFromWire, seqFromWire } from '../../rpc/codec/model.js';
import { PullResponse } from '../../rpc/gen/seqsvr/v1/handoff.js';
import type { SealedCounters } from '../counters/counters.js';
import type { SavedCounters } from './handoff.js';
import { CounterAssembler } from './receiver.js';

const FILE = 'counters';
/** Starts the header line, which continues with the cluster id and the AllocSvr's id. */
const MAGIC = 'seqsvr counters 1';
/** A larger file is rejected as invalid. */
const FILE_BYTES_MAX = 4 * 2 ** 30;
const SHA_BYTES = 32;

/**
 * Keeps counters over a clean stop without a successor. The file has a header line, one length-prefixed record per
 * section, and a SHA-256 of all that. Counters are used only if they match the digest in the Raft log, so a stale copy
 * of the file is harmless (allocation rule 16a).
 */
export class CountersFile implements SavedCounters {
  readonly #folder: string;
  readonly #owner: AllocId;
  #removing: Promise<string | undefined> | undefined;

  constructor(folder: string, owner: AllocId) {
    this.#folder = folder;
    this.#owner = owner;
  }

  async save(sealed: readonly SealedCounters[], clusterId: string): Promise<number> {
    // A pending removal must not delete the new file.
    await this.#removing;
    await mkdir(this.#folder, { recursive: true });
    const path = join(this.#folder, FILE);
    const hash = createHash('sha256');
    let written = 0;
    const file = await open(`${path}.new`, 'w');
    try {
      const put = async (bytes: Uint8Array): Promise<void> => {
        hash.update(bytes);
        await file.writeFile(bytes);
        written += bytes.length;
      };
      await put(Buffer.from(this.#header(clusterId)));
      for (const each of sealed) {
        const record = recordOf(each);
        const length = Buffer.alloc(4);
        length.writeUInt32LE(record.length);
        await put(length);
        await put(record);
      }
      await file.writeFile(hash.digest());
      await file.sync();
    } finally {
      await file.close();
    }
    await rename(`${path}.new`, path);
    const folder = await open(this.#folder, 'r');
    try {
      await folder.sync();
    } finally {
      await folder.close();
    }
    return written + SHA_BYTES;
  }

  async load({ clusterId, uidCountOf }: Parameters<SavedCounters['load']>[0]): Promise<readonly SealedCounters[] | { readonly refused: string }> {
    const path = join(this.#folder, FILE);
    let bytes: Buffer;
    try {
      bytes = await readFile(path);
    } catch (error) {
      if (hasCode(error, 'ENOENT')) return [];
      return { refused: `${path} cannot be read: ${messageOf(error)}` };
    }
    if (bytes.length > FILE_BYTES_MAX) return { refused: `${path} is too large: ${bytes.length} bytes` };
    const [content, sha] = [bytes.subarray(0, -SHA_BYTES), bytes.subarray(-SHA_BYTES)];
    if (bytes.length < SHA_BYTES || !createHash('sha256').update(content).digest().equals(sha)) return { refused: `${path} is damaged or truncated` };
    const head = Buffer.from(this.#header(clusterId));
    if (!content.subarray(0, head.length).equals(head))
      return { refused: `${path} does not belong to AllocSvr ${this.#owner} in cluster ${clusterId}` };
    return sectionsIn(content.subarray(head.length), uidCountOf);
  }

  remove(): Promise<string | undefined> {
    this.#removing = rm(join(this.#folder, FILE), { force: true }).then(
      () => undefined,
      (error: unknown) => `could not remove the obsolete counters file: ${messageOf(error)}`,
    );
    return this.#removing;
  }

  #header(clusterId: string): string {
    return `${MAGIC} ${clusterId} ${this.#owner}\n`;
  }
}

function recordOf(sealed: SealedCounters): Uint8Array {
  const { section, epoch, defaultSeq, trueMax, digest } = sealed;
  const pages = [...sealed.touchedPages()].map((page) => {
    const { bytes } = sealed.copyPage(page);
    return { section, page, counters: Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length) };
  });
  return PullResponse.encode({
    pages,
    sealed: [
      {
        section,
        epoch: BigInt(epoch),
        defaultSeq,
        trueMax,
        digest: digestToWire(digest),
        keySlotCount: sealed.isKeySection === true ? sealed.uidCount : undefined,
      },
    ],
    refused: [],
  }).finish();
}

/** Decodes the records after the checksum has passed. Each is validated like counters from another AllocSvr. */
function sectionsIn(content: Buffer, uidCountOf: (section: SectionId) => number): readonly SealedCounters[] | { readonly refused: string } {
  const found: SealedCounters[] = [];
  try {
    for (let at = 0; at < content.length; ) {
      const length = content.readUInt32LE(at);
      const { pages, sealed } = PullResponse.decode(content.subarray(at + 4, at + 4 + length));
      at += 4 + length;
      for (const seal of sealed) {
        const section = toSectionId(seal.section);
        const epoch = epochFromWire(seal.epoch);
        // The file is read before a table names the key slots. The digest covers the size that the record claims.
        const { keySlotCount } = seal;
        const assembler = new CounterAssembler({
          section,
          epoch,
          uidCount: keySlotCount ?? uidCountOf(section),
          isKeySection: keySlotCount !== undefined,
        });
        for (const { page, counters } of pages) assembler.add({ page, bytes: counters });
        assembler.end({ epoch, defaultSeq: seqFromWire(seal.defaultSeq), trueMax: seqFromWire(seal.trueMax), digest: digestFromWire(seal.digest) });
        found.push(assembler);
      }
    }
  } catch (error) {
    return { refused: `the file has an invalid record: ${messageOf(error)}` };
  }
  return found;
}
