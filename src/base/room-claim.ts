/** A limited amount that calls share, as one caller sees it. */
export interface Room {
  allows(amount: number): boolean;
  /** Takes an amount or, if it is negative, gives it back. It checks no limit. */
  add(amount: number): void;
}

interface Rooms {
  readonly active: Room;
  /** For the work that waits for an unavailable owner. */
  readonly aside: Room;
}

/**
 * What a call, request or connection holds of a limit. While its owner is unavailable, the claim is set aside into a
 * second room, so that calls to other owners can use the first and the waiting work is still bounded.
 */
export class RoomClaim {
  readonly #rooms: Rooms;
  #room: Room;
  #amount: number;

  /** The caller has already taken `amount` from the active room. */
  constructor(rooms: Rooms, amount: number) {
    this.#rooms = rooms;
    this.#room = rooms.active;
    this.#amount = amount;
  }

  get isAside(): boolean {
    return this.#room === this.#rooms.aside;
  }

  allows(amount: number): boolean {
    return this.#room.allows(amount);
  }

  /** Grows or shrinks the claim without checking a limit. An empty claim is active again. */
  add(amount: number): void {
    this.#room.add(amount);
    this.#amount += amount;
    if (this.#amount === 0) this.#room = this.#rooms.active;
  }

  /** Returns false, and frees nothing, if the claim is empty or too much is set aside already. Idempotent. */
  setAside(): boolean {
    const { aside } = this.#rooms;
    if (this.#amount > 0 && aside.allows(this.#amount)) this.#moveTo(aside);
    return this.isAside;
  }

  /** Returns the claim to the active room without checking its limit, for a caller that releases it there. */
  restore(): void {
    this.#moveTo(this.#rooms.active);
  }

  #moveTo(room: Room): void {
    if (room === this.#room) return;
    this.#room.add(-this.#amount);
    this.#room = room;
    room.add(this.#amount);
  }
}
