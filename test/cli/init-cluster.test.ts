import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { parse, stringify } from 'yaml';
import { runProgram } from '../harness/cluster/cluster.ts';
import { NodeProcess, PROGRAM } from '../harness/cluster/node-process.ts';
import { freePorts } from '../harness/ports.ts';
import { skip } from '../harness/skip.ts';
import { eventually } from '../harness/until.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** The script sees no network but its own, and its processes and mounts end with it. */
const ISOLATION = ['--net', '--mount', '--pid', '--mount-proc', '--kill-child'];

describe('a cluster from the files of seqctl init', function () {
  this.timeout(180_000);
  let folder: string;
  let nodes: NodeProcess[] = [];

  beforeEach(() => {
    folder = temporaryFolder();
  });

  afterEach(async () => {
    await Promise.all(nodes.filter(({ isRunning }) => isRunning).map((node) => node.stop('SIGKILL')));
  });

  async function expectExit(line: string, code: number, text = ''): Promise<void> {
    const { code: actual, stdout, stderr } = await runProgram(PROGRAM, line.split(' '));
    expect(actual, `${line}: ${stdout}${stderr}`).to.equal(code);
    expect(stdout + stderr).to.include(text);
  }

  it('serves under a name that has only an IPv6 address', function () {
    const isolated = (script: string) =>
      spawnSync('unshare', [...ISOLATION, 'bash', '-ec', script], { cwd: folder, encoding: 'utf8' });
    const network = 'ip link set lo up; ip address add fd00::1 dev lo';
    if (isolated(network).status !== 0) skip(this, 'needs root, iproute2 and IPv6');
    const { stdout, stderr } = isolated(`${network}
      echo 'fd00::1 six.test' > hosts; mount --bind hosts /etc/hosts
      seqctl() { '${process.execPath}' '${PROGRAM}' "$@"; }
      seqctl init --peers s1=six.test:7071 --insecure --out nodes --data data >&2
      for file in nodes/*.yaml; do seqctl start --config "$file" >&2 & done
      seqctl cluster create --yes --endpoints six.test:7071 >&2
      seqctl seq next 7 --endpoints six.test:7091 --timeout 1m`);
    expect(stdout, stderr).to.equal('1\n');
  });

  it('reports an invalid token file offline, and as an alarm of each role until it is corrected', async () => {
    const [store, peer, admin, alloc, gateway] = (await freePorts(5)).map((port) => `127.0.0.1:${port}`);
    await expectExit(
      `init --peers s1=${store} --allocs a1=${alloc} --tls --no-admin-ports --out ${folder} --data ${folder}/data`,
      0,
    );
    const tokens = join(folder, 'tokens');
    const grant = (name: string): void => writeFileSync(tokens, `${'a'.repeat(64)} client ${name}\n`);
    grant('orders');
    const [s1, a1] = ['s1', 'a1'].map((name) => parse(readFileSync(`${folder}/${name}.yaml`, 'utf8')));
    nodes = [
      { ...s1, peerListen: peer, adminListen: admin, members: [{ ...s1.members[0], peerAddress: peer }] },
      a1,
      { role: 'gateway', name: 'g1', listen: gateway, endpoints: [alloc], tls: a1.tls },
    ].map((config) => {
      const configFile = `${folder}/${config.name}.yaml`;
      writeFileSync(configFile, stringify({ ...config, tls: { ...config.tls, tokens } }));
      return new NodeProcess({ name: config.name, configFile, logFolder: folder });
    });
    const tls = `${folder}/tls/admin`;
    const connection = `--endpoints ${store} --ca ${tls}/ca.crt --cert ${tls}/admin.crt --key ${tls}/admin.key`;
    await Promise.all([...nodes.map((node) => node.start()), expectExit(`cluster create --yes ${connection}`, 0)]);
    const list = `alarm list ${connection}`;

    grant('order service');
    await expectExit(`config check ${folder}/a1.yaml`, 2, `${tokens}:1`);
    await expectExit(`check tls --config ${folder}/a1.yaml`, 4, `${tokens}:1`);
    for (const name of ['s1 ', 'a1 ', 'g1@']) await eventually('the alarm', () => expectExit(list, 4, `\n${name}`));
    grant('order-service');
    await eventually('the alarms end', () => expectExit(list, 0));
    await expectExit(`config check ${folder}/a1.yaml`, 0);

    writeFileSync(s1.tls.peer.key, readFileSync(s1.tls.key));
    await expectExit(`config check ${folder}/s1.yaml`, 2, 'tls.peer');
  });
});
