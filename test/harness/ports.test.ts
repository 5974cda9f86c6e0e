import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { expect } from 'chai';
import { freeBasePort, freePorts } from './ports.ts';
import { projectRoot } from './project-root.ts';

describe('free ports', () => {
  it('are not given to another process, although nothing listens on them', async () => {
    const own = await freePorts(600);
    const module = pathToFileURL(join(projectRoot, 'test/harness/ports.ts')).href;
    const program = `import(process.argv[1]).then((ports) => ports.freePorts(600)).then(String).then(console.log)`;
    const { stdout } = await promisify(execFile)(process.execPath, ['-e', program, module]);
    expect(new Set([...own, ...stdout.split(',').map(Number)]).size).to.equal(1_200);
  });

  it('are not given twice to concurrent callers, nor as the neighbours of a base port', async () => {
    const bases = await Promise.all(Array.from({ length: 100 }, () => freeBasePort([1, 121])));
    expect(new Set(bases.flatMap((base) => [base, base + 1, base + 121])).size).to.equal(300);
  });
});
