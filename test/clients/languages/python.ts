import { join } from 'node:path';
import { type Command, run } from '../../harness/processes/run.js';
import { EXAMPLES, FETCH_LIMIT_MS, HERE, installOnce, type Language, LIBRARIES, WORK } from './language.js';

export function python(): Language {
  const folder = join(WORK, 'python');
  const sources = [join(HERE, 'python'), join(EXAMPLES, 'python'), join(LIBRARIES, 'python')];
  const pins = [join(HERE, 'python/requirements.txt')];
  const ruff = (...args: string[]) =>
    run([join(folder, 'bin', 'ruff'), ...args, '--no-cache', '--config', join(HERE, 'python/ruff.toml'), ...sources]);
  const installed = join(WORK, 'python-library');
  const pip = (target: string, ...args: string[]) =>
    run(
      [
        'python3',
        '-m',
        'pip',
        'install',
        '--quiet',
        '--disable-pip-version-check',
        '--no-compile',
        '--target',
        target,
        ...args,
      ],
      { limitMs: FETCH_LIMIT_MS },
    );
  const script = (...args: string[]): Command => ['env', `PYTHONPATH=${folder}:${installed}`, 'python3', '-B', ...args];
  return {
    name: 'Python',
    fetch: () =>
      installOnce(folder, pins, async () => void (await pip(folder, ...pins.flatMap((file) => ['-r', file])))),
    build: async () => void (await pip(installed, '--upgrade', '--no-deps', join(LIBRARIES, 'python'))),
    lint: async () => {
      await ruff('format', '--diff');
      await ruff('check');
      const typed = [join(LIBRARIES, 'python/seqsvr'), join(EXAMPLES, 'python'), join(HERE, 'python/library.py')];
      await run(script('-m', 'mypy', '--strict', '--cache-dir', join(WORK, 'mypy'), ...typed));
    },
    drivers: { 'redis-py': script(join(HERE, 'python/driver.py')) },
    patterns: (url, key, lines) => script(join(HERE, 'python/patterns.py'), url, key, ...lines),
    library: script(join(HERE, 'python/library.py')),
    example: script(join(EXAMPLES, 'python/inbox.py')),
  };
}
