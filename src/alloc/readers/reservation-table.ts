import { CHAIN_COUNT, type ReservationName } from './reservation-name.ts';
import type { ReservationHold, Track } from './track.ts';

/**
 * Finds open and recently expired reservations by name, and lists the open ones by age. The links are in the
 * reservations themselves, because Maps with string keys would be most of the cost of a write.
 */
export class ReservationTable {
  openCount = 0;
  oldest: ReservationHold | undefined;
  #newest: ReservationHold | undefined;
  /** Empty until the first reservation. */
  readonly #chains: (ReservationHold | undefined)[] = [];

  find({ address, id, chain }: ReservationName): ReservationHold | undefined {
    let found = this.#chains[chain];
    while (found !== undefined && (found.address !== address || found.id !== id)) found = found.nextInChain;
    return found;
  }

  lengthOf(chain: number): number {
    let length = 0;
    for (let link = this.#chains[chain]; link !== undefined; link = link.nextInChain) length += 1;
    return length;
  }

  open(reservation: ReservationHold, track: Track): void {
    if (this.#chains.length === 0) this.#chains.length = CHAIN_COUNT;
    reservation.nextInChain = this.#chains[reservation.chain];
    this.#chains[reservation.chain] = reservation;
    reservation.track = track;
    reservation.older = this.#newest;
    if (this.#newest === undefined) this.oldest = reservation;
    else this.#newest.newer = reservation;
    this.#newest = reservation;
    this.openCount += 1;
  }

  /** A closed reservation can be found until it is deleted. */
  close(reservation: ReservationHold): void {
    const { older, newer } = reservation;
    if (older === undefined) this.oldest = newer;
    else older.newer = newer;
    if (newer === undefined) this.#newest = older;
    else newer.older = older;
    reservation.track = undefined;
    reservation.older = undefined;
    reservation.newer = undefined;
    this.openCount -= 1;
  }

  delete(reservation: ReservationHold): void {
    const { chain, nextInChain } = reservation;
    if (this.#chains[chain] === reservation) this.#chains[chain] = nextInChain;
    for (let link = this.#chains[chain]; link !== undefined; link = link.nextInChain) {
      if (link.nextInChain === reservation) link.nextInChain = nextInChain;
    }
  }
}
