import { expect } from 'chai';
import { renderTable } from '../../../src/cli/print/table.ts';
import { progressOf } from '../../../src/cli/print/placement-rows.ts';
import { fetchSections } from '../../../src/cli/connect/session.ts';
import type { StoreFinder } from '../../../src/admin/store-finder.ts';
import { systemClock } from '../../../src/base/clock.ts';
import type { ListSectionsRequest, ListSectionsResponse } from '../../../src/rpc/gen/seqsvr/v1/placement.ts';
import type { Handlers } from '../../../src/rpc/server/service.ts';
import { placementService, RANGES_PER_PAGE } from '../../../src/store/api/placement-service.ts';
import { ScaledSet } from '../../harness/fixtures/full-set.ts';

describe('seqctl with many sections in use', () => {
  it('reads the sections in pages that add up to the whole list', async () => {
    const set = new ScaledSet(2);
    set.dealOut();
    const { state } = set;
    for (let section = 1; section < 9_000; section += 2)
      state.setSection(section, { ...state.sections[section]!, isPinned: true });
    const node = { state, requireLeading: () => undefined, confirmLeadership: async () => undefined };
    const handlers = { unary: (handle: unknown) => handle } as unknown as Handlers;
    const { implementation } = placementService({ node, handlers, clock: systemClock } as unknown as Parameters<
      typeof placementService
    >[0]);
    const list = implementation['listSections'] as unknown as (
      request: ListSectionsRequest,
    ) => Promise<ListSectionsResponse>;
    const sizes: number[] = [];
    const call = async (_method: unknown, request: ListSectionsRequest): Promise<ListSectionsResponse> => {
      const page = await list(request);
      sizes.push(page.sections.length);
      return page;
    };
    const finder = { callLeader: (send: (channel: unknown) => unknown) => send({ call }) } as unknown as StoreFinder;
    const [paged, whole] = [await fetchSections(finder), await list({ allocId: '' })];
    const startsOf = ({ sections }: ListSectionsResponse): string =>
      sections.map(({ firstSection }) => firstSection).join();
    expect(sizes).to.deep.equal([RANGES_PER_PAGE, RANGES_PER_PAGE, 810]);
    expect(startsOf(paged)).to.equal(startsOf(whole));
  });

  it('prints a table with more rows than an argument list can hold', () => {
    const rows = Array.from({ length: 150_000 }, (_, row) => row);
    expect(renderTable([{ title: 'N', cell: String }], rows).endsWith('\n149999\n')).to.equal(true);
  });

  it('computes the progress of 1,000 moves without scanning all sections for each', () => {
    let readCount = 0;
    const sections = Array.from({ length: 3_000 }, (_, firstSection) => ({
      firstSection,
      sectionCount: 1,
      nextAllocId: 'b',
      get allocId() {
        readCount += 1;
        return firstSection < 300 ? 'b' : 'a';
      },
    }));
    const moves = Array.from({ length: 1_000 }, (_, at) => ({
      firstSection: 3 * at,
      lastSection: 3 * at + 1,
      sectionCount: 2,
      from: 'a',
      to: 'b',
      reason: '',
    }));
    expect(progressOf(moves.toReversed(), sections)).to.deep.equal({ total: 2_000, done: 200, inFlight: 1_800 });
    expect(readCount).to.be.below(2 * sections.length);
  });
});
