import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { requireAccess } from '../../../src/admin/inspection.ts';
import { DEFAULT_GEOMETRY } from '../../../src/model/geometry.ts';
import type { Inspection, NodeAnswer } from '../../../src/admin/cluster-health.ts';

describe('requireAccess', () => {
  const table = { version: { generation: 7, value: 3 }, geometry: DEFAULT_GEOMETRY, allocs: [], stores: [], runs: [] };
  const denied: NodeAnswer = {
    address: 'a:1',
    status: undefined,
    error: "client 'orders' may not call it",
    code: 'PERMISSION_DENIED',
  };
  const silent: NodeAnswer = { address: 's:1', status: undefined, error: 'Failed to connect', code: 'UNAVAILABLE' };
  const status = { name: 's1', clusterId: '', version: '', pid: 1, uptimeMs: 1n, role: undefined, alarms: [] };
  const told: NodeAnswer = { address: 's:2', status, error: '' };
  const of = (...answers: readonly NodeAnswer[]): Inspection => ({ table, answers });

  it('throws PERMISSION_DENIED when one node denies access and none returns a status', () => {
    expect(() => requireAccess(of(silent, denied)))
      .to.throw(SeqError, "client 'orders' may not call it")
      .with.property('code', 'PERMISSION_DENIED');
  });

  it('returns the inspection when one node returns a status or all are unreachable', () => {
    for (const inspection of [of(denied, told), of(silent)]) expect(requireAccess(inspection)).to.equal(inspection);
  });
});
