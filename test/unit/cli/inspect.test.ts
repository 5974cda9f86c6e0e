import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.js';
import { requireAccess } from '../../../src/cli/inspect.js';
import { DEFAULT_GEOMETRY } from '../../../src/model/geometry.js';
import type { Inspection, NodeAnswer } from '../../../src/telemetry/cluster-health.js';

describe('what the nodes of a cluster told', () => {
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

  it('is nothing where the caller may not ask: that is said, and not that they are down', () => {
    expect(() => requireAccess(of(silent, denied)))
      .to.throw(SeqError, "client 'orders' may not call it")
      .with.property('code', 'PERMISSION_DENIED');
  });

  it('counts as soon as one of them told something, and when they are all silent', () => {
    for (const inspection of [of(denied, told), of(silent)]) expect(requireAccess(inspection)).to.equal(inspection);
  });
});
