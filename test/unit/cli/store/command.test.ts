import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { storeRecover } from '../../../../src/cli/store/command.ts';
import type { Streams } from '../../../../src/cli/print/terminal.ts';
import { RefusedError } from '../../../../src/daemon/exit.ts';
import {
  AdminServiceService,
  type DisarmAlarmsRequest,
  DisarmAlarmsResponse,
  type GetStatusRequest,
  GetStatusResponse,
} from '../../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { GrpcServer } from '../../../../src/rpc/server/server.ts';
import { Handlers } from '../../../../src/rpc/server/service.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const CLUSTER = 'c'.repeat(32);
const NOTHING = Buffer.alloc(0);

describe('store recover', () => {
  let folder: string;
  const servers: GrpcServer[] = [];
  const said: string[] = [];
  const streams: Streams = {
    output: { out: (text) => void said.push(text), talk: () => undefined },
    terminal: { isInteractive: false, isWatched: false, ask: () => Promise.resolve('') },
  };

  before(() => {
    folder = temporaryFolder();
  });
  after(async () => {
    for (const server of servers) await server.close();
  });

  /** A node that says of itself that it is of that cluster. */
  async function node(clusterId: string): Promise<string> {
    const handlers = new Handlers({ clock: systemClock, onBug: () => undefined });
    const implementation = {
      getStatus: handlers.unary<GetStatusRequest, GetStatusResponse>(() => ({
        ...GetStatusResponse.decode(NOTHING),
        name: 'b',
        clusterId,
      })),
      disarmAlarms: handlers.unary<DisarmAlarmsRequest, DisarmAlarmsResponse>(() =>
        DisarmAlarmsResponse.decode(NOTHING),
      ),
    };
    const server = await GrpcServer.start({
      address: '127.0.0.1:0',
      services: [{ definition: AdminServiceService, implementation }],
      clock: systemClock,
    });
    servers.push(server);
    return server.address;
  }

  async function recover(other: string): Promise<number> {
    const config = join(folder, 'a.yaml');
    const members = ['127.0.0.1:1', other, '127.0.0.1:2'].map(
      (address, at) =>
        `  - {id: ${at + 1}, name: ${'abc'[at]}, peerAddress: '127.0.0.1:${at + 11}', address: '${address}'}`,
    );
    const own =
      `role: store\nname: a\ncluster: '${CLUSTER}'\nnodeId: 1\n` +
      `dataDir: ${folder}\nlisten: '127.0.0.1:1'\npeerListen: '127.0.0.1:11'`;
    writeFileSync(config, `${own}\nmembers:\n${members.join('\n')}\n`);
    const args = {
      config,
      isForced: true,
      bump: undefined,
      confirm: CLUSTER,
      isDryRun: false,
      output: 'json',
    } as const;
    return storeRecover(args, streams, () => Promise.resolve({ isDone: true }));
  }

  it('refuses while another store of the same cluster responds', async () => {
    const alive = await node(CLUSTER);
    const error = await recover(alive).catch((thrown: unknown) => thrown);
    expect(error).to.be.instanceOf(RefusedError);
    expect(String(error)).to.contain(`other stores of the cluster are running (b at ${alive})`);
    expect(said).to.deep.equal([]);
  });

  it('succeeds when the other stores are unreachable or belong to another cluster', async () => {
    expect(await recover(await node('d'.repeat(32)))).to.equal(0);
    expect(said.join('')).to.contain('"isDone": true');
  });
});
