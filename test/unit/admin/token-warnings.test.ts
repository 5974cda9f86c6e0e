import { expect } from 'chai';
import { GatewayStatus, GetStatusResponse, NodeVitals, StoreStatus } from '../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { tokensIn, tokenWarnings } from '../../../src/admin/token-warnings.ts';

const NOTHING = Buffer.alloc(0);
const ONE = { count: 1, checksum: 111_111 };
const OTHER = { count: 1, checksum: 222_222 };

function store(name: string, tokens: GetStatusResponse['tokens'], gateways: GatewayStatus[] = []): GetStatusResponse {
  const role = { $case: 'store', value: StoreStatus.decode(NOTHING) } as const;
  return {
    ...GetStatusResponse.decode(NOTHING),
    name,
    role,
    tokens,
    vitals: { ...NodeVitals.decode(NOTHING), gateways },
  };
}

function warningOf(...statuses: readonly (GetStatusResponse | undefined)[]): string {
  return tokenWarnings(tokensIn(statuses.map((status) => ({ status })))).join();
}

describe('the warning about tokens', () => {
  it('groups the nodes that differ even if their counts are equal, and shows no checksum', () => {
    const warning = warningOf(store('s1', ONE), store('s2', OTHER), store('s3', ONE));
    expect(warning).to.include('(1 token on s1, s3; 1 token on s2)');
    expect(warning).not.to.match(/\d{6}/);
  });

  it('leaves out silent nodes and those that report no tokens', () => {
    expect(warningOf(store('s1', ONE), store('s2', undefined), undefined)).to.equal('');
  });

  it('names a gateway once, and only while it reports', () => {
    const gateway = { ...GatewayStatus.decode(NOTHING), name: 'g', host: 'h', tokens: OTHER };
    expect(warningOf(store('s1', ONE, [gateway]), store('s2', ONE, [gateway]))).to.include('; 1 token on g@h)');
    expect(warningOf(store('s1', ONE, [{ ...gateway, heardMsAgo: 60_000 }]))).to.equal('');
  });
});
