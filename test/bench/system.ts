/** One of the three systems being compared. */
export interface System {
  readonly name: string;
  /** Resolves once a majority has the write on disk. Rejects if it was refused. */
  commit(): Promise<void>;
  /** Synced writes of the leader since it began. */
  syncCount(): Promise<number>;
  /** Stops each of the system's processes by pid. */
  stop(): Promise<void>;
}
