/** A serialization failure, which the mark also reports, and a deadlock. Prisma has its own code for both. */
const CONFLICT_CODES: ReadonlySet<unknown> = new Set(['40001', '40P01', 'P2034']);
/** How many wrapped errors are searched. */
const CAUSES_MAX = 8;

/** The fields in which drivers and ORMs keep a SQLSTATE, or the error that they wrap. */
interface DriverError {
  readonly code?: unknown;
  readonly sqlState?: unknown;
  readonly originalCode?: unknown;
  readonly cause?: unknown;
  readonly original?: unknown;
  readonly meta?: { readonly driverAdapterError?: unknown };
}

/** Whether the database says that it did not commit, and that a repeat may pass. The search stops before `until`. */
export function isConflict(error: unknown, until?: unknown): boolean {
  let next = error;
  for (let depth = 0; depth < CAUSES_MAX && next !== until; depth++) {
    const { code, sqlState, originalCode, cause, original, meta } = (next ?? {}) as DriverError;
    if ([code, sqlState, originalCode].some((each) => CONFLICT_CODES.has(each))) return true;
    next = cause ?? original ?? meta?.driverAdapterError;
  }
  return false;
}
