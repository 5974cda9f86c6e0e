/** The memory that a queued command takes beyond its bytes. */
const OVERHEAD_BYTES = 64;
/** A part ends once it has this size. Copying a whole batch at once would delay other connections. */
const PART_BYTES = 64 * 1024;

/** The commands between MULTI and EXEC, as they were sent, with one character for each byte. */
export class MultiBatch {
  count = 0;
  /** The memory of the commands that next() has not returned. */
  sizeBytes = 0;
  isRejected = false;
  #parts: { source: string; count: number }[] = [];
  /** The commands of the last returned part that follow the one which runs next. */
  #followingCount = 0;

  add(source: string): void {
    let part = this.#parts.at(-1);
    if (part === undefined || part.source.length >= PART_BYTES) this.#parts.push((part = { source: '', count: 0 }));
    part.source += source;
    part.count += 1;
    this.count += 1;
    this.sizeBytes += source.length + OVERHEAD_BYTES;
  }

  /** Drops the commands, because EXEC will run none. */
  reject(): void {
    [this.isRejected, this.#parts, this.sizeBytes] = [true, [], 0];
  }

  /**
   * Call it after EXEC and after each command. It returns the commands that must be parsed next, '' if an earlier part
   * still has some, and `undefined` at the end.
   */
  next(): string | undefined {
    if (this.#followingCount-- > 0) return '';
    const part = this.#parts.shift();
    if (part === undefined) return undefined;
    this.#followingCount = part.count - 1;
    this.sizeBytes -= part.source.length + part.count * OVERHEAD_BYTES;
    return part.source;
  }
}
