import { expect } from 'chai';
import { requireStoresKnow } from '../../../../src/cli/connect/session.js';
import type { StoreFinder } from '../../../../src/admin/store-finder.js';
import { errorOf } from '../../rpc/fixture.js';

describe('requireStoresKnow', () => {
  it('names an outdated store, but not a quarantined one, which reports no level', async () => {
    const stores = [
      { status: { name: 's1', version: '0.5.0', knownLevel: 3 }, store: {} },
      { status: { name: 's2', version: '0.5.0' }, store: { quarantine: { reason: 'a bad checksum' } } },
      { status: { name: 's3', version: '0.1.0' }, store: {} },
    ];
    const finder = { search: async () => stores } as unknown as StoreFinder;
    const error = await errorOf(requireStoresKnow(finder, 1, 'enabling keys'));
    expect(error.message).to.include('runs on s3 (0.1.0): upgrade');
  });
});
