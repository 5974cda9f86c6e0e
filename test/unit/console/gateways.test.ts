import { expect } from 'chai';
import { FORGET_AFTER_MS, GatewayList, GATEWAYS_MAX, SILENT_AFTER_MS } from '../../../src/console/gateways.ts';
import type { GatewayStatus } from '../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

const G1: GatewayStatus = {
  name: 'g1',
  host: 'h1',
  version: '0.3.0',
  protocols: ['http'],
  uptimeMs: 0n,
  heardMsAgo: 0,
  alarms: [],
};
const ALARM = { kind: 'TOKENS', what: 'invalid', sinceUnixMs: 1n, lastUnixMs: 1n };

describe('GatewayList', () => {
  it('keeps the latest report per name and host, with its age, until forget or FORGET_AFTER_MS', () => {
    const clock = new VirtualClock();
    const gateways = new GatewayList(clock);
    const listed = (): string[] => gateways.list().map(({ host, heardMsAgo }) => `${host} ${heardMsAgo}`);
    for (const host of ['h1', 'h2', 'h3']) gateways.record({ ...G1, host });
    clock.advance(700);
    gateways.record(G1);
    gateways.forget({ ...G1, host: 'h3' });
    expect(listed()).to.deep.equal(['h2 700', 'h1 0']);
    clock.advance(FORGET_AFTER_MS - 1);
    expect(listed()).to.deep.equal([`h1 ${FORGET_AFTER_MS - 1}`]);
  });

  it('accepts a new gateway at GATEWAYS_MAX only by evicting one that stopped reporting', () => {
    const clock = new VirtualClock();
    const gateways = new GatewayList(clock);
    for (let index = 0; index < GATEWAYS_MAX; index += 1) gateways.record({ ...G1, name: `g${index}` });
    gateways.record(G1);
    expect(() => gateways.record({ ...G1, name: 'new' })).to.throw('at most 256 gateways');
    clock.advance(SILENT_AFTER_MS);
    gateways.record({ ...G1, name: 'new' });
    expect(gateways.list()).to.have.length(GATEWAYS_MAX);
  });

  it('drops the alarms of a gateway that has not reported for SILENT_AFTER_MS', () => {
    const clock = new VirtualClock();
    const gateways = new GatewayList(clock);
    gateways.record({ ...G1, alarms: [ALARM] });
    expect(gateways.list()[0]?.alarms).to.deep.equal([ALARM]);
    clock.advance(SILENT_AFTER_MS);
    expect(gateways.list()[0]?.alarms).to.deep.equal([]);
  });

  const malformed: readonly [Partial<GatewayStatus>, string][] = [
    [{ alarms: Array.from({ length: 200 }, () => ALARM) }, 'at most 1600 characters'],
    [{ alarms: [{ ...ALARM, sinceUnixMs: 2n ** 63n }] }, 'the time of an alarm'],
    [{ name: '' }, 'the name of a gateway'],
    [{ host: 'h'.repeat(401) }, 'at most 400 characters'],
    [{ protocols: Array.from({ length: 401 }, () => '') }, 'at most 400 characters'],
    [{ calls: { servedCount: Number.NaN, refusedCount: 0, waitingCount: 0 } }, 'got NaN'],
    [{ calls: { servedCount: 0, refusedCount: -1, waitingCount: 0 } }, 'got -1'],
  ];
  for (const [fields, message] of malformed) {
    it(`record throws an error containing "${message}" if the field ${Object.keys(fields).join()} is invalid`, () => {
      expect(() => new GatewayList(new VirtualClock()).record({ ...G1, ...fields })).to.throw(message);
    });
  }
});
