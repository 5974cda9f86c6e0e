/** How long this thread's event loop has been busy since startup, excluding waits for I/O and timers. */
export function eventLoopActiveMs(): number {
  return performance.eventLoopUtilization().active;
}
