import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { blocksOf } from '../harness/blocks.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { type PostgresServer, startPostgresServer } from '../harness/processes/postgres.ts';
import { run } from '../harness/processes/run.ts';
import { skip } from '../harness/skip.ts';
import { violation } from '../harness/violation.ts';
import { projectRoot } from '../harness/project-root.ts';
import { java, javaCommand } from './languages/java.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 900_000;
const RIGHT_WRITES = ['plain', 'transaction', 'Spring write', 'Spring settle'];
const WRONG_WRITES = ['no scope', 'queued task', 'no query'];

describe("the Java library's recipes on PostgreSQL", function () {
  this.timeout(LIMIT_MS).slow(LIMIT_MS);
  let folder: string | undefined;
  let postgres: PostgresServer | undefined;
  let cluster: TestCluster | undefined;
  let lines: string[];

  before(async function () {
    const program = findProgram('postgres') ?? skip(this, 'PostgreSQL is not installed');
    const language = java();
    const why = await language.fetch().then(() => undefined, messageOf);
    if (why !== undefined) skip(this, `the libraries of Java could not be fetched: ${why}`);
    await language.build?.();
    folder = temporaryFolder();
    postgres = await startPostgresServer(program, folder);
    cluster = await TestCluster.start({ stores: 1, allocs: 1, extraPorts: ['redisListen'] });
    const source = join(folder, 'Readme.java');
    writeFileSync(source, programOfReadme());
    const redis = `redis://${cluster.addressOf('alloc-1', 'redisListen')}`;
    const database = `jdbc:postgresql://127.0.0.1:${postgres.port}/postgres?user=${postgres.user}`;
    const mark = join(projectRoot, 'mark/mark-postgresql.sql');
    lines = (await run(javaCommand(source, redis, database, mark, policyOfManual()))).split('\n');
  });

  after(async () => {
    await Promise.all([cluster?.dispose(), postgres?.stop()]);
  });

  it('settle both writes of the first example', () => {
    expect(lines).to.include('first example: 2');
  });

  it('free readers after a duplicate key, also in a nested transaction', () => {
    expect(lines).to.include.members(['stable after a duplicate key: 2', 'stable after a duplicate key: 3']);
  });

  it('roll back and free readers after a checked exception or a serialization failure at the commit', () => {
    expect(lines).to.include.members(['IOException: stable 1, 0 rows', 'CannotAcquireLockException: stable 2, 0 rows']);
  });

  it('fail if the work has ignored an SQL error', () => {
    expect(lines).to.include('ignored error: 25P02');
  });

  it('deliver an edit that keeps the number of an early row, and raise the mark', () => {
    expect(lines, violation('a device missed an edit')).to.include('missed by sync: 0');
    expect(lines).to.include.members(['mark: 2', 'rejection: 40001']);
  });

  it("deliver only the caller's rows under row-level security", () => {
    for (const call of ['sync', 'syncAsync', 'follow'])
      expect(lines).to.include.members([`${call} of acme: [a1, a2]`, `${call} of globex: [g1]`]);
  });

  it('fail a read without a tenant, and leave no tenant on a thread or a connection', () => {
    for (const call of ['sync', 'syncAsync', 'follow'])
      expect(lines).to.include(`${call} of null: a read needs a tenant`);
    expect(lines).to.include.members(['tenant of the thread: null', 'rows of the connection: 0']);
  });

  for (const name of RIGHT_WRITES) {
    it(`accept and deliver 200 correct writes: ${name}`, () => {
      expect(lines).to.include(`rejected of ${name}: 0`);
      expect(lines, violation('a reader missed records')).to.include(`missed of ${name}: 0`);
    });
  }

  for (const name of WRONG_WRITES) {
    it(`reject 200 wrong writes: ${name}`, () => {
      expect(lines).to.include(`rejected of ${name}: 200`);
    });
  }
});

function policyOfManual(): string {
  const blocks = blocksOf(readFileSync(join(projectRoot, 'docs/endpoints.md'), 'utf8'));
  return blocks.find(({ text }) => text.includes('CREATE POLICY'))?.text ?? expect.fail('the manual has no policy');
}

function programOfReadme(): string {
  const page = readFileSync(join(projectRoot, 'clients/java/README.md'), 'utf8');
  const example = blocksOf(page).find(({ text }) => text.includes('client.write('));
  return `import seqsvr.*;
    class Readme extends Recipes {
      protected void firstExample(java.sql.Connection connection) throws Exception {
        ${example?.text ?? expect.fail('the README has no example of a write')}
      }
      public static void main(String[] args) {
        try { new Readme().run(args); System.exit(0); }
        catch (Throwable error) { error.printStackTrace(); System.exit(1); }
      }
    }`;
}
