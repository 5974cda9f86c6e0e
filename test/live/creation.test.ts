import { spawn } from 'node:child_process';
import { mkdirSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { SeqClient } from '../../src/client/client.ts';
import { NO_CLUSTER } from '../../src/model/no-cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { SERVE_OFFSETS, ServedNode, type ServedOptions } from '../harness/cluster/served-node.ts';
import { RespClient } from '../harness/interfaces/resp.ts';
import { need } from '../harness/processes/tools.ts';
import { pause, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { Machines } from './machines.ts';

/** Stores that create a cluster by themselves would serve within this time. */
const WATCH_MS = 4_000;
const LIMIT_MS = 60_000;
const THREE = [1, 2, 3];

describe('the creation of a cluster', function () {
  this.timeout(180_000);
  let machines: Machines;

  beforeEach(async () => {
    machines = await Machines.prepare();
  });
  afterEach(() => machines.dispose());

  const at = (offset: number): string => `127.0.0.1:${machines.port + offset}`;
  const nextNumber = (machine = 1) => until('a number', LIMIT_MS, () => machines.increment(machine));

  async function expectNoNumber(all: readonly number[]): Promise<void> {
    for (const endMs = performance.now() + WATCH_MS; performance.now() < endMs; await pause(100))
      for (const machine of all)
        expect(await machines.increment(machine), violation('an empty store served a number')).to.equal(undefined);
  }

  describe('on one node', () => {
    function serve(flags: readonly string[] = [], options: ServedOptions = {}): ServedNode {
      const data = flags.includes('--throwaway') ? [] : ['--data', machines.path('data')];
      const port = flags.includes('--port') ? [] : ['--port', `${machines.port}`];
      const node = new ServedNode(['serve', ...data, ...port, ...flags], { staysEmpty: true, ...options });
      machines.running.set(1, node);
      return node;
    }

    const create = async (flags = ' --yes') =>
      JSON.parse((await machines.offline(`cluster create --endpoints ${at(0)}${flags} -o json`)).out) as object;

    it('serves no number after its volume is lost, says why on every port, and continues on its data', async () => {
      serve();
      expect(await create()).to.include({ isCreated: true });
      expect(await nextNumber()).to.equal(1n);
      await machines.running.get(1)!.stop();
      renameSync(machines.path('data'), machines.path('unmounted'));

      const node = serve();
      expect(await node.logged('noCluster')).to.include({ level: 'warn', advice: NO_CLUSTER });
      expect(await create(' --yes --dry-run')).to.include({ kind: 'DryRun' });
      await expectNoNumber([1]);
      const page = async (offset: number, path: string, method = 'GET'): Promise<string> => {
        const response = await fetch(`http://${at(offset)}${path}`, { method });
        return `${response.status} ${await response.text()}`;
      };
      const redis = new RespClient(at(SERVE_OFFSETS.redis));
      expect(await page(SERVE_OFFSETS.admin, '/livez')).to.match(/^200/);
      const answers = {
        readyz: await page(SERVE_OFFSETS.admin, '/readyz'),
        http: await page(SERVE_OFFSETS.http, '/v1/uids/1:next', 'POST'),
        redis: JSON.stringify(await redis.say('INCR orders')),
        grpc: await SeqClient.connect({ endpoints: [at(0)], timeoutMs: 2_000 }).catch(messageOf),
        status: (await machines.ask(`cluster status --timeout 3s --endpoints ${at(0)}`)).talk,
        store: (await machines.ask('endpoint health', [1])).out,
      };
      await redis.say('QUIT');
      for (const [port, answer] of Object.entries(answers)) expect(answer, port).to.include('there is no cluster here');
      expect(answers.readyz).to.match(/^503/);
      expect((await machines.ask('cluster create', [1])).code, 'without a confirmation').to.equal(5);
      expect(await node.stop()).to.equal(0);

      const required = serve(['--require-data']);
      expect([await required.ended(), required.stderr.includes('holds no cluster')]).to.deep.equal([5, true]);
      rmSync(machines.path('data'), { recursive: true });
      renameSync(machines.path('unmounted'), machines.path('data'));
      await serve(['--require-data']).logged('processReady');
      expect(await create('')).to.include({ isCreated: false });
      expect(await nextNumber()).to.equal(2n);
    });

    it('restores into a directory on which it has waited', async () => {
      serve();
      const { clusterId } = (await create()) as { readonly clusterId: string };
      const before = await nextNumber();
      await machines.seqctl(`snapshot save ${machines.path('seq.snap')}`);
      await machines.kill(1);
      rmSync(machines.path('data'), { recursive: true });
      await serve().logged('noCluster');
      await machines.kill(1);
      const flags = `--data ${machines.path('data')} --bump auto --confirm ${clusterId}`;
      await machines.offline(`snapshot restore ${machines.path('seq.snap')} ${flags}`);
      serve();
      expect((await nextNumber()) > before, violation('a number was repeated')).to.equal(true);
    });

    it('needs an administrator with TLS', async () => {
      const folder = machines.path('tls');
      const ca = `--ca-cert ${folder}/ca.crt --ca-key ${folder}/ca.key --out ${folder}`;
      await machines.offline(`cert create-ca --out ${folder}`);
      await machines.offline(`cert create-node --role gateway --name node --host 127.0.0.1 ${ca}`);
      for (const role of ['admin', 'client'])
        await machines.offline(`cert create-client --role ${role} --name ${role} ${ca}`);
      const node = serve(
        `--tls-ca ${folder}/ca.crt --tls-cert ${folder}/node.crt --tls-key ${folder}/node.key`.split(' '),
      );
      const as = (role: string) =>
        ` --yes --ca ${folder}/ca.crt --cert ${folder}/${role}.crt --key ${folder}/${role}.key`;
      expect((await machines.ask(`cluster create --endpoints ${at(0)}${as('client')}`)).code).to.equal(6);
      expect(await create(as('admin'))).to.include({ isCreated: true });
      await node.logged('processReady');
    });

    it('needs no command with --port 0 or --throwaway, which leaves no data', async () => {
      await serve(['--port', '0']).logged('processReady');
      await machines.kill(1);
      const env = { TMPDIR: machines.path('tmp') };
      mkdirSync(env.TMPDIR);
      const node = serve(['--throwaway'], { env });
      expect(await nextNumber()).to.equal(1n);
      const folders = () => readdirSync(env.TMPDIR).filter((name) => name.startsWith('seqsvr-throwaway'));
      expect(folders()).to.have.length(1);
      expect([await node.stop(), folders()]).to.deep.equal([0, []]);
      expect(await serve(['--throwaway'], { env: { SEQSVR_DATA: machines.path('data') } }).ended()).to.equal(2);
    });

    for (const isForeground of [true, false]) {
      it(`${isForeground ? 'asks in the foreground' : 'is silent in the background'} of a terminal`, async function () {
        need(this, 'script');
        const flags = `--data '${machines.path('data')}' --port ${machines.port}`;
        const line = `'${process.execPath}' '${PROGRAM}' serve ${flags}`;
        const command = isForeground ? `exec ${line}` : `set -m; ${line} & trap 'kill $!' HUP; wait`;
        const terminal = spawn('script', ['-qec', command, '/dev/null'], { env: { ...process.env, SHELL: 'bash' } });
        let screen = '';
        terminal.stdout.on('data', (chunk) => (screen += String(chunk)));
        const shown = (text: string) => until(text, LIMIT_MS, () => screen.includes(text) || undefined);
        await shown('noCluster');
        try {
          if (isForeground) await shown('type create');
          terminal.stdin.write('yes\n');
          await expectNoNumber([1]);
          if (isForeground) terminal.stdin.write('create\n');
          else await create();
          expect([await nextNumber(), screen.includes('type create')]).to.deep.equal([1n, isForeground]);
        } finally {
          process.kill(Number(/"pid":(\d+)/.exec(screen)![1]), 'SIGKILL');
          await until('the terminal closes', LIMIT_MS, () => terminal.exitCode ?? undefined);
        }
      });
    }
  });

  describe('on three machines', () => {
    async function empty(all: readonly number[]): Promise<void> {
      for (const machine of all) {
        await machines.kill(machine);
        rmSync(machines.path(`${machine}/data`), { recursive: true });
      }
    }

    it('serves no number on three empty volumes, and keeps no permission from a failed command', async () => {
      await machines.init(THREE, '--insecure');
      await Promise.all(THREE.map((machine) => machines.start(machine)));
      await nextNumber();
      await empty(THREE);
      await Promise.all([1, 2].map((machine) => machines.start(machine)));
      const { code, talk } = await machines.ask('cluster create --yes --timeout 5s', THREE);
      expect(code).to.equal(3);
      expect(talk).to.include('waiting for store-3');
      await machines.start(3);
      await expectNoNumber(THREE);
      expect((await machines.ask('cluster status --timeout 3s', THREE)).talk).to.include(NO_CLUSTER);
      expect((await machines.ask('cluster create --yes', [2])).code).to.equal(0);
      expect(await nextNumber()).to.equal(1n);
    });

    it('creates no second cluster on the emptied founder of one that has grown', async () => {
      await machines.init([1], '--insecure');
      await machines.start(1);
      for (const machine of [2, 3]) await machines.add(machine);
      const before = await nextNumber();
      await empty([1]);
      await machines.start(1);
      expect(JSON.parse((await machines.ask('cluster create --yes', THREE)).out)).to.include({ isCreated: false });
      await expectNoNumber([1]);
      expect((await nextNumber(2)) > before, violation('a number was repeated')).to.equal(true);
    });
  });
});
