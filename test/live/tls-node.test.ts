import { execFile } from 'node:child_process';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect } from 'chai';
import { runProgram } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { freeServePort, ServedNode } from '../harness/cluster/served-node.ts';
import { need } from '../harness/processes/tools.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

describe('a node that trusts two roots', function () {
  this.timeout(120_000);
  let folder: string;
  let node: ServedNode;
  let address: string;

  /** Splits a command line. A word that begins with ./ names a file in the test's folder. */
  const wordsOf = (line: string) => line.split(' ').map((word) => word.replace(/^\.(?=\/)/, folder));
  const seqctl = (line: string) => runProgram(PROGRAM, wordsOf(line));
  const next = (name: string) =>
    seqctl(`seq next 42 --endpoints ${address} --ca ./ca.crt --cert ./${name}.crt --key ./${name}.key --timeout 5s`);

  before(async () => {
    folder = temporaryFolder();
    const signed = '--ca-cert ./ca.crt --ca-key ./ca.key';
    const createNode = `cert create-node --role gateway --name node --host 127.0.0.1 ${signed}`;
    for (const line of [
      'cert create-ca --out ./',
      'cert create-ca --name partner --out ./partner',
      `${createNode} --out ./`,
      `${createNode} --out ./renewed`,
      `cert create-client --name orders ${signed} --out ./`,
      'cert create-client --name thief --ca-cert ./partner/ca.crt --ca-key ./partner/ca.key --out ./',
    ]) {
      const { code, stderr } = await seqctl(line);
      expect(code, stderr).to.equal(0);
    }
    const roots = ['ca.crt', 'partner/ca.crt'].map((file) => readFileSync(join(folder, file), 'utf8'));
    writeFileSync(join(folder, 'roots.crt'), roots.join(''));
    writeFileSync(join(folder, 'tokens'), '');
    const port = await freeServePort();
    address = `127.0.0.1:${port}`;
    const tls = '--tls-ca ./roots.crt --tls-cert ./node.crt --tls-key ./node.key --tls-tokens ./tokens';
    node = new ServedNode(wordsOf(`serve --data ./data --port ${port} ${tls}`));
    await node.logged('processReady');
  });
  after(() => node.stop('SIGKILL'));

  it('lets grpcurl list and call the public services, but only with a role', async function () {
    need(this, 'grpcurl');
    const grpcurl = (line: string) =>
      promisify(execFile)('grpcurl', wordsOf(`-cacert ./ca.crt ${line}`)).then(
        ({ stdout }) => stdout,
        ({ stderr }) => stderr,
      );
    const client = '-cert ./orders.crt -key ./orders.key';
    expect(await grpcurl(`${client} ${address} list`)).to.equal(
      'grpc.health.v1.Health\nseqsvr.v1.RouteService\nseqsvr.v1.SeqService\n',
    );
    const reply = await grpcurl(`${client} -d {"key":"tickets"} ${address} seqsvr.v1.SeqService/NextKey`);
    expect(JSON.parse(reply)).to.include({ first: '1' });
    expect(await grpcurl(`${client} ${address} describe seqsvr.v1.StoreService`)).to.include('Symbol not found');
    expect(await grpcurl(`${address} list`)).to.include('Unauthenticated');
  });

  it('refuses the callers of a removed root, although its own certificate does not match its key', async () => {
    expect((await next('thief')).code).to.equal(0);
    copyFileSync(join(folder, 'renewed/node.crt'), join(folder, 'node.crt'));
    copyFileSync(join(folder, 'ca.crt'), join(folder, 'roots.crt'));
    await node.logged('rootsReplaced');
    expect((await next('thief')).code).not.to.equal(0);
    expect((await next('orders')).code).to.equal(0);
  });
});
