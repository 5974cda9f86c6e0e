// This process is an application or a mover. Its parent calls the functions of examples/existing-schema in it.
import * as recipes from './schema-recipes.ts';

export type Name = 'change' | 'renameIssue' | 'addComment' | 'deleteIssue' | 'syncWorkspace' | 'move';

export interface Request {
  readonly id: number;
  readonly name: Name;
  readonly args: readonly unknown[];
}

export interface Reply {
  readonly id: number;
  readonly result?: unknown;
  readonly failure?: { readonly message: string; readonly code?: unknown };
}

process.on('disconnect', () => process.exit());
process.on('message', (request: Request) => void answer(request));

async function answer({ id, name, args }: Request): Promise<void> {
  // oxlint-disable-next-line import/namespace -- The type checker knows that every Name is exported.
  const call = recipes[name] as (...args: readonly unknown[]) => Promise<unknown>;
  const reply: Reply = await call(...args).then(
    (result: unknown) => ({ id, result }),
    ({ message, code }: Error & { code?: unknown }) => ({ id, failure: { message, code } }),
  );
  process.send!(reply);
}
