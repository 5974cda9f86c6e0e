import type { Connection } from './connections.ts';

export interface ClosedLoad {
  /** The callers of each connection. */
  readonly callers: number;
  /** Each call picks one of these at random. */
  readonly counterCount: number;
  /** Resolves when no further call is to start. */
  readonly end: Promise<unknown>;
}

/** Each caller asks again when it has its number. Returns the number of calls, or rejects with the first failure. */
export async function closedLoop(
  connections: readonly Connection[],
  { callers, counterCount, end }: ClosedLoad,
): Promise<number> {
  const state = { callCount: 0, isOver: false };
  void end.then(() => {
    state.isOver = true;
  });
  const callInTurn = async (connection: Connection): Promise<void> => {
    while (!state.isOver) {
      await connection.call(Math.floor(Math.random() * counterCount));
      state.callCount += 1;
    }
  };
  await Promise.all(connections.flatMap((connection) => Array.from({ length: callers }, () => callInTurn(connection))));
  return state.callCount;
}
