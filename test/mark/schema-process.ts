// This process is an application or a mover. It runs the functions of docs/existing-schema.md that its parent asks for.
// Its argument is the URL of that page's compiled module.

export interface Request {
  readonly id: number;
  readonly name: string;
  readonly args: readonly unknown[];
}

export interface Reply {
  readonly id: number;
  readonly result?: unknown;
  readonly failure?: { readonly message: string; readonly code?: unknown };
}

process.on('disconnect', () => process.exit());
const loading = import(process.argv[2]!);
process.on('message', (request: Request) => void answer(request));

async function answer({ id, name, args }: Request): Promise<void> {
  const recipes = await loading;
  const reply: Reply = await recipes[name](...args).then(
    (result: unknown) => ({ id, result }),
    ({ message, code }: Error & { code?: unknown }) => ({ id, failure: { message, code } }),
  );
  process.send!(reply);
}
