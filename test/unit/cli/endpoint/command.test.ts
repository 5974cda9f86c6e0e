import { expect } from 'chai';
import { HashComparison } from '../../../../src/cli/endpoint/command.ts';
import type { SeenStore } from '../../../../src/admin/store-finder.ts';
import type { StoreStatus } from '../../../../src/rpc/gen/seqsvr/v1/admin.ts';

function seen(name: string, appliedIndex: bigint, stateHash: string, change: Partial<StoreStatus> = {}): SeenStore {
  const store = { appliedIndex, stateHash, ...change } as StoreStatus;
  return {
    address: `${name}:1`,
    status: {
      name,
      clusterId: 'c',
      version: '',
      pid: 1,
      uptimeMs: 1n,
      role: { $case: 'store', value: store },
      alarms: [],
    },
    store,
  };
}

function verdicts(...looks: readonly SeenStore[][]): string[] {
  const comparison = new HashComparison();
  for (const poll of looks) comparison.add(poll);
  return comparison.rows.map(({ name, verdict, comparedAt }) => `${name} ${verdict} ${comparedAt ?? '-'}`);
}

describe('HashComparison', () => {
  it("reports 'same' for stores with equal hashes at the same index", () => {
    expect(verdicts([seen('b', 5n, 'x'), seen('a', 5n, 'x')])).to.deep.equal(['a same 5', 'b same 5']);
  });

  it("reports 'alone' until two stores were seen at the same index, in any poll", () => {
    expect(verdicts([seen('a', 5n, 'x'), seen('b', 6n, 'y')])).to.deep.equal(['a alone -', 'b alone -']);
    expect(verdicts([seen('a', 5n, 'x'), seen('b', 6n, 'y')], [seen('a', 6n, 'y'), seen('b', 7n, 'z')])).to.deep.equal([
      'a same 6',
      'b same 6',
    ]);
  });

  it("reports 'differs' for different hashes at the same index, even after an earlier match", () => {
    expect(verdicts([seen('a', 5n, 'x'), seen('b', 5n, 'x')], [seen('a', 6n, 'y'), seen('b', 6n, 'z')])).to.deep.equal([
      'a differs 6',
      'b differs 6',
    ]);
  });

  it('omits stores that have applied nothing or are quarantined', () => {
    expect(
      verdicts([seen('a', 0n, ''), seen('b', 5n, 'x', { quarantine: { reason: 'r', sinceUnixMs: 1n } })]),
    ).to.deep.equal([]);
  });
});
