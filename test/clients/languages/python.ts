import { appendFileSync, cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Command, run } from '../../harness/processes/run.ts';
import { DJANGO_ROUTES, INBOX_ROUTES } from '../services/routes.ts';
import {
  type Application,
  type ConnectingLibrary,
  editFile,
  EXAMPLES,
  FETCH_LIMIT_MS,
  filesIn,
  HERE,
  installOnce,
  type Language,
  LIBRARIES,
  type Service,
  WORK,
} from './language.ts';

const TOOLS = join(WORK, 'python');
const LIBRARY = join(WORK, 'python-library');

/** Runs the framework's transaction alone, in both forms of `client.transaction`. */
const WITHOUT_LIBRARY = `
def without_library(begin, work=None, **options):
    if work is None:
        return begin
    with begin() as session:
        return work(session)
`;

export function python(): Language {
  const examples = ['python', 'fastapi', 'django', 'flask', 'sqlalchemy', 'databases'];
  const sources = [
    join(HERE, 'python'),
    ...examples.map((name) => join(EXAMPLES, name)),
    join(LIBRARIES, 'python'),
    join(HERE, '../../scripts/site'),
    join(HERE, '../compat/programs/python'),
  ];
  const ruff = (...args: string[]) =>
    run([join(TOOLS, 'bin', 'ruff'), ...args, '--no-cache', '--config', join(HERE, 'python/ruff.toml'), ...sources]);
  const fastApi = { name: 'FastAPI', hasEndpoint: true, ...serversOf('fastapi/main.py') } as const;
  const django = {
    name: 'Django',
    hasEndpoint: true,
    ...serversOf('django/inbox/writes.py', ['manage.py', 'migrate']),
  } as const;
  const flask = { name: 'Flask', ...serversOf('flask/app.py', ['-m', 'flask', 'create-tables']) };
  return {
    name: 'Python',
    fetch: () => installRequirements(TOOLS, join(HERE, 'python/requirements.txt')),
    build: () =>
      installOnce(
        LIBRARY,
        [join(LIBRARIES, 'python/pyproject.toml'), ...filesIn(join(LIBRARIES, 'python/seqsvr'), '.py')],
        () => pip(LIBRARY, ['--no-deps', join(LIBRARIES, 'python')]),
      ),
    lint: async () => {
      await ruff('format', '--diff');
      await ruff('check');
      const typed = [join(LIBRARIES, 'python/seqsvr'), join(EXAMPLES, 'python'), join(HERE, 'python/library.py')];
      await run(pythonCommand('-m', 'mypy', '--strict', '--cache-dir', join(WORK, 'mypy'), ...typed));
    },
    drivers: { 'redis-py': pythonCommand(join(HERE, 'python/driver.py')) },
    patterns: (url, key, lines) => pythonCommand(join(HERE, 'python/patterns.py'), url, key, ...lines),
    library: pythonCommand(join(HERE, 'python/library.py')),
    asyncLibrary: pythonCommand(join(HERE, 'python/library_asyncio.py')),
    transactions: {
      Python: pythonCommand(join(HERE, 'python/transactions.py')),
      asyncio: pythonCommand(join(HERE, 'python/transactions.py'), 'asyncio'),
    },
    connections: connectingLibraries(),
    feeds: {
      Python: pythonCommand(join(HERE, 'python/feed.py')),
      'Python with asyncio': pythonCommand(join(HERE, 'python/feed_asyncio.py')),
    },
    feedCosts: { Python: () => buildFeedCost(), 'Python with asyncio': () => buildFeedCost('asyncio') },
    example: pythonCommand(join(EXAMPLES, 'python/inbox.py')),
    applications: [fastApi, django],
    services: [
      { ...django, routes: DJANGO_ROUTES, products: ['PostgreSQL'] },
      { ...flask, routes: INBOX_ROUTES, products: ['PostgreSQL', 'MariaDB'] },
      { ...fastApi, routes: INBOX_ROUTES, products: ['PostgreSQL'] },
    ],
  };
}

/** Returns a command that runs with the installed library and its tools. */
export function pythonCommand(...args: string[]): Command {
  return ['env', `PYTHONPATH=${TOOLS}:${LIBRARY}`, 'python3', '-B', ...args];
}

async function buildFeedCost(...args: string[]): Promise<Command> {
  const packages = join(WORK, 'python-feed-cost');
  await installRequirements(packages, join(HERE, 'python/feed-cost.txt'));
  const path = `PYTHONPATH=${packages}:${TOOLS}:${LIBRARY}`;
  return ['env', path, 'python3', '-B', join(HERE, 'python/feed_cost.py'), ...args];
}

function connectingLibraries(): ConnectingLibrary[] {
  const driver = join(HERE, 'python/burst.py');
  const onUvloop = 'import runpy, sys, uvloop; uvloop.install(); runpy.run_path(sys.argv.pop(1))';
  const withPackage = (name: string, pinFile: string, args: readonly string[]) => {
    const [folder, pins] = [join(WORK, `python-with-${name}`), join(HERE, 'python', pinFile)];
    const command: Command = ['env', `PYTHONPATH=${folder}:${TOOLS}:${LIBRARY}`, 'python3', '-B', ...args];
    return { command, build: () => installOnce(folder, [pins], () => pip(folder, ['-c', pins, name])) };
  };
  return [
    { name: 'Python blocking', command: pythonCommand(driver) },
    { name: 'Python asyncio', command: pythonCommand(driver, 'asyncio') },
    { name: 'Python on uvloop', ...withPackage('uvloop', 'uvloop.txt', ['-c', onUvloop, driver, 'asyncio']) },
    { name: 'Python with the oldest redis-py, blocking', ...withPackage('redis', 'oldest.txt', [driver]) },
    { name: 'Python with the oldest redis-py, asyncio', ...withPackage('redis', 'oldest.txt', [driver, 'asyncio']) },
  ];
}

/** Returns an example's server, and that of a copy without the `transaction` in the file `writer`. */
function serversOf(writer: string, setUp?: readonly string[]): Pick<Service, 'build' | 'launch' | 'forgetful'> {
  const [name = ''] = writer.split('/');
  const copies = join(WORK, 'python-forgetful');
  const { build } = exampleIn(name);
  const buildCopy = async (): Promise<void> => {
    await build();
    cpSync(join(EXAMPLES, name), join(copies, name), { recursive: true });
    editFile(join(copies, writer), 'client.transaction(', 'without_library(');
    appendFileSync(join(copies, writer), WITHOUT_LIBRARY);
  };
  return {
    build,
    launch: launcherOf(name, EXAMPLES, setUp),
    forgetful: { build: buildCopy, launch: launcherOf(name, copies, setUp) },
  };
}

/** Starts an example with the last command of its README, after `setUp` has created its tables. */
function launcherOf(name: string, parent: string, setUp?: readonly string[]): Application['launch'] {
  const { command } = exampleIn(name, parent);
  return async (env) => {
    if (setUp !== undefined) await run(command(...setUp), { env });
    const [line] = /^.* \S*8000 .*(?=\n```)/m.exec(readFileSync(join(EXAMPLES, name, 'README.md'), 'utf8'))!;
    return command('-m', ...line.replace('8000', env['PORT']!).split(' '));
  };
}

/** Installs the packages of an example, and runs Python in its folder. */
function exampleIn(
  name: string,
  parent = EXAMPLES,
): { build: () => Promise<void>; command: (...args: string[]) => Command } {
  const [source, packages] = [join(parent, name), join(WORK, `python-${name}`)];
  const path = `PYTHONPATH=${packages}:${TOOLS}:${LIBRARY}`;
  return {
    build: () => installRequirements(packages, join(source, 'requirements.txt')),
    command: (...args: string[]): Command => ['env', '-C', source, path, 'python3', '-B', ...args],
  };
}

/** Installs the frameworks of the README's recipes, and returns the command that tests them. */
export async function buildRecipeTests(): Promise<Command> {
  const packages = join(WORK, 'python-recipes');
  await exampleIn('fastapi').build();
  await installRequirements(packages, join(HERE, 'python/recipes.txt'));
  const path = `PYTHONPATH=${join(WORK, 'python-fastapi')}:${packages}:${TOOLS}:${LIBRARY}`;
  const flags = ['--quiet', '--tb=short', '--disable-plugin-autoload', '-p', 'no:cacheprovider'];
  return ['env', path, 'python3', '-B', '-m', 'pytest', ...flags, join(HERE, 'python/tests')];
}

/** Installs the packages of migrations.suite.ts, and returns the Python that has them. */
export async function buildMigrations(): Promise<Command> {
  const packages = join(WORK, 'python-migrations');
  await installRequirements(packages, join(HERE, 'python/migrations/requirements.txt'));
  return ['env', `PYTHONPATH=${packages}:${TOOLS}:${LIBRARY}`, 'python3', '-B'];
}

/** Installs Cassandra's driver, and returns the program of stores.suite.ts. */
export async function buildCassandraInboxes(mode: 'blocking' | 'asyncio'): Promise<Command> {
  const packages = join(WORK, 'python-stores');
  // The driver has no wheel for Python 3.15, and an optimized build takes minutes.
  await installRequirements(packages, join(HERE, 'python/stores.txt'), { CFLAGS: '-O0' });
  const path = `PYTHONPATH=${packages}:${TOOLS}:${LIBRARY}:${join(EXAMPLES, 'databases')}`;
  return ['env', path, 'python3', '-B', join(HERE, 'python/cassandra_inboxes.py'), mode];
}

function installRequirements(target: string, file: string, env: Record<string, string> = {}): Promise<void> {
  return installOnce(target, [file], () => pip(target, ['-r', file], env));
}

async function pip(target: string, args: readonly string[], env: Record<string, string> = {}): Promise<void> {
  const flags = ['--quiet', '--disable-pip-version-check', '--no-compile', '--target', target];
  await run(['python3', '-m', 'pip', 'install', ...flags, ...args], { env, limitMs: FETCH_LIMIT_MS });
}
