import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { run, type Said } from '../harness/processes/tools.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

describe('the pre-stop hook of a store (hand-over.mjs)', () => {
  let folder: string;
  beforeEach(() => {
    folder = temporaryFolder();
  });

  /**
   * Runs the hook of a store with this name against a seqctl that writes down what it is asked, and says that store-1
   * leads.
   */
  const handOver = (name: string, code = 0, more = '', env = {}): Said & { readonly asked: string } => {
    const [config, program, asked] = ['store.yaml', 'seqctl.mjs', 'asked'].map((file) => join(folder, file)) as [
      string,
      string,
      string,
    ];
    writeFileSync(config, `role: store\nname: ${name}\nlisten: 0.0.0.0:7071\n${more}`);
    writeFileSync(asked, '');
    writeFileSync(
      program,
      `import { appendFileSync } from 'node:fs';
      appendFileSync(${JSON.stringify(asked)}, process.argv.slice(2).join(' ') + '\\n');
      console.log('{"name": "store-1"}');
      process.exitCode = ${code};`,
    );
    const said = run(process.execPath, ['deploy/hand-over.mjs', '--config', config], {
      SEQSVR_PROGRAM: program,
      ...env,
    });
    return { ...said, asked: readFileSync(asked, 'utf8') };
  };
  const ASKS = '--endpoints 127.0.0.1:7071 --timeout 5s leader';

  it('runs leader transfer when this store is the leader', () => {
    const { code, asked } = handOver('store-1');
    expect([code, asked]).to.deep.equal([0, `${ASKS} show -o json\n${ASKS} transfer\n`]);
  });

  it('does not run leader transfer when another store is the leader', () => {
    const { code, asked, text } = handOver('store-2');
    expect([code, asked]).to.deep.equal([0, `${ASKS} show -o json\n`]);
    expect(text).to.include('store-1 leads');
  });

  it("with TLS, uses the store's certificate and dials its advertised address", () => {
    const members = "members: [{id: 1, name: store-1, address: 'store-1.example:7071'}]";
    const { asked } = handOver(
      'store-1',
      0,
      `${members}\ntls: {ca: /t/ca.crt, cert: /t/store-1.crt, key: /t/store-1.key}\n`,
    );
    const asks =
      '--endpoints store-1.example:7071 --ca /t/ca.crt --cert /t/store-1.crt --key /t/store-1.key --timeout 5s leader';
    expect(asked).to.equal(`${asks} show -o json\n${asks} transfer\n`);
  });

  const BACK = { role: 'store', state: 'follower', uptimeMs: 60_000 };
  for (const [title, own, others, isHeld, limit] of [
    ['all other stores are up', {}, [{ state: 'leader' }, {}], false],
    ['it is the only store', { state: 'leader' }, [], false],
    ['another waits to join', {}, [{ state: 'leader' }, {}, { state: 'joining' }], false],
    ['it is quarantined', { state: 'quarantined' }, [{ state: 'leader' }, { state: 'unreachable' }], false],
    ['another is down', {}, [{ state: 'leader' }, { state: 'unreachable' }], true],
    ['another is stray', {}, [{ state: 'leader' }, { state: 'stray' }], true],
    ['one of five is down', {}, [{ state: 'leader' }, {}, {}, { state: 'unreachable' }], true],
    ['another is unhealthy', {}, [{ state: 'leader' }, { fault: { kind: 'diskStalled' } }], true],
    ['no leader answers', { state: 'unreachable' }, [{}, {}], true],
    [
      'another is down, but the grace period is ending',
      {},
      [{ state: 'leader' }, { state: 'unreachable' }],
      false,
      'grace',
    ],
    [
      'another is down, but an operator ends the hold',
      {},
      [{ state: 'leader' }, { state: 'unreachable' }],
      false,
      'file',
    ],
    ['DNS may have the old address of another', {}, [{ state: 'leader' }, { uptimeMs: 29_000 }], true],
  ] as const) {
    it(`${isHeld ? 'holds the stop' : 'lets a pod stop'} if ${title}`, () => {
      const nodesOf = (changes: readonly object[]) => ({
        nodes: changes.map((change, at) => ({ ...BACK, name: `store-${at}`, ...change })),
      });
      // The second answer finds the cluster whole. An unhealthy one comes with an exit code.
      const answers = [nodesOf([own, ...others]), nodesOf([{}, { state: 'leader' }, {}])];
      const [config, program, asked] = ['store.yaml', 'seqctl.mjs', 'asked'].map((file) => join(folder, file));
      writeFileSync(config!, 'role: store\nname: store-0\nlisten: 0.0.0.0:7071\n');
      writeFileSync(
        program!,
        `import { appendFileSync, readFileSync } from 'node:fs';
        const [file, command] = [${JSON.stringify(asked)}, process.argv[7]];
        appendFileSync(file, command + ' ');
        const count = readFileSync(file, 'utf8').split(' ').length - 1;
        console.log(JSON.stringify(command === 'status' ? ${JSON.stringify(answers)}[count - 1] : { name: 'store-1' }));
        process.exitCode = count === 1 ? 4 : 0;`,
      );
      if (limit === 'file') writeFileSync(join(folder, 'stop-now'), '');
      const env = {
        SEQSVR_PROGRAM: program!,
        SEQSVR_HOLD_STOP: 'true',
        SEQSVR_GRACE_SECONDS: limit === 'grace' ? '60' : '600',
        TMPDIR: folder,
      };
      run(process.execPath, ['deploy/hand-over.mjs', '--config', config!], env);
      expect(readFileSync(asked!, 'utf8')).to.equal(isHeld ? 'status status show ' : 'status show ');
    });
  }

  for (const [title, graceSeconds, timeout] of [
    ['gives a health check 45 s, which outlasts slow lookups', '600', '45s'],
    ['gives a health check only 5 s at the end of the grace period', '60', '5s'],
  ] as const) {
    it(title, () => {
      writeFileSync(join(folder, 'stop-now'), '');
      const env = { SEQSVR_HOLD_STOP: 'true', SEQSVR_GRACE_SECONDS: graceSeconds, TMPDIR: folder };
      expect(handOver('store-2', 0, '', env).asked).to.include(`--timeout ${timeout} cluster status`);
    });
  }

  it('exits with 0 if seqctl fails', () => {
    const { code, text } = handOver('store-1', 3);
    expect(code).to.equal(0);
    expect(text).to.include('no hand-over:');
  });
});
