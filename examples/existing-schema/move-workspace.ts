// Run a move in a process of its own, whose database URLs name the owner of the mark. For a large workspace, also
// remove the timeouts of that process, both the pool's and the account's.
import { moveCounter } from '../move/move.ts';
import { type Home, lookUpHome, primary, shards, TABLES } from './databases.ts';

/** Moves a workspace to another database. If the call fails or its process dies, repeat it with the same arguments. */
export async function move(workspace: string, from: Home, to: Home): Promise<void> {
  // The home is already `to` if an earlier attempt failed after it had switched the home.
  if (from === to || ![from, to].includes(await lookUpHome(workspace)))
    throw new Error(`${workspace} cannot move from ${from} to ${to}`);
  await moveCounter({
    feed: 'workspaces',
    tables: TABLES,
    counterColumn: 'workspace',
    id: workspace,
    from: shards[from],
    to: shards[to],
    switchHome: () => primary.query('UPDATE workspaces SET home = $2 WHERE name = $1', [workspace, to]),
  });
}
