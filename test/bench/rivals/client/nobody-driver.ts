import type { Driver } from './driver.js';

/** Draws a uid and answers at once, which shows the cost of the load generator itself. */
export function openNobody(): Driver {
  return { opsPerCall: 1, call: (draw) => Promise.resolve(draw()), close: () => undefined };
}
