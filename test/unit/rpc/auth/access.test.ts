import { readdirSync } from 'node:fs';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import {
  ACCESS,
  authorize,
  authorizeDebug,
  authorizeRead,
  authorizeRequest,
  type Principal,
  principalOfAltNames,
  type Role,
  REFLECTION_METHODS,
  ROLES,
  uriOf,
} from '../../../../src/rpc/auth/access.ts';

/** Who may do what, once more and by hand: a slip in the table under test must not be a slip here. */
const MAY: Readonly<Record<Role, RegExp>> = {
  client: /^(SeqService\/|InspectService\/Explain)/,
  gateway: /^(SeqService\/|InspectService\/Explain|ConsoleService\/)/,
  alloc: /^(SeqService\/|InspectService\/Explain|ConsoleService\/|StoreService\/|HandoffService\/)/,
  store: /^(PeerService\/|AdminService\/(GetStatus|TransferLeader|SaveSnapshot|\w+Backup)$)/,
  admin: /^(SeqService\/|InspectService\/|AdminService\/|PlacementService\/|LocalService\/)/,
  monitor: /^(Inspect.*Explain|AdminService\/(GetStatus|ListMembers)$|Placement.*\/(Get|List|Diff))/,
};
const ALL_MAY = /^(RouteService|ServerReflection|Health)\//;

describe('access rules', () => {
  let methods: string[] = [];

  before(async () => {
    methods = [...(await methodsOfAllServices()), ...REFLECTION_METHODS];
  });

  it('has a rule for every generated gRPC method, and for no other method', () => {
    expect([...ACCESS.keys()].sort()).to.deep.equal(methods.sort());
  });

  it('allows each role exactly the methods in the access matrix', () => {
    for (const method of methods) {
      const short = method.replace(/^\/.*\.(\w+\/\w+)$/, '$1');
      for (const role of ROLES) {
        expect(verdict(method, { name: 'x', role }), `${role} calls ${short}`).to.equal(
          ALL_MAY.test(short) || MAY[role].test(short) ? 'ok' : 'PERMISSION_DENIED',
        );
      }
    }
  });

  it('allows an unauthenticated caller only the Health methods', () => {
    for (const method of methods)
      expect(verdict(method, undefined), method).to.equal(method.includes('Health/') ? 'ok' : 'UNAUTHENTICATED');
  });

  it('allows metrics for admin and monitor, and /debug only for admin', () => {
    const allowed = (ask: typeof authorizeRead): Role[] =>
      ROLES.filter((role) => codeOf(() => ask('/page', { name: 'x', role })) === 'ok');
    expect([allowed(authorizeRead), allowed(authorizeDebug)]).to.deep.equal([['admin', 'monitor'], ['admin']]);
    for (const ask of [authorizeRead, authorizeDebug])
      expect(codeOf(() => ask('/page', undefined))).to.equal('UNAUTHENTICATED');
  });

  it('denies a method without a rule to every role', () => {
    for (const role of ROLES)
      expect(verdict('/seqsvr.v1.SeqService/Brandnew', { name: 'x', role })).to.equal('PERMISSION_DENIED');
  });

  it('marks exactly the StoreService and HandoffService methods as isSelfOnly', () => {
    const forItself = methods.filter((method) => ACCESS.get(method)?.isSelfOnly === true);
    expect(forItself.sort()).to.deep.equal(
      methods.filter((method) => /(StoreService|HandoffService)\//.test(method)).sort(),
    );
  });

  for (const [name, allocId, isAllowed] of [
    ['a1', 'a1', true],
    ['a1', 'a1-1', true],
    ['a1', 'a1-64', true],
    ['a1', 'a2', false],
    ['a1', 'a', false],
    ['a1', 'a11', false],
    ['a1', 'a1-0', false],
    ['a1', 'a1-x', false],
    ['a1', 'a1-1-1', false],
    ['a1-1', 'a1', false],
    ['a1', '', false],
  ] as const) {
    it(`${isAllowed ? 'allows' : 'denies'} Register as AllocSvr '${allocId}' with the certificate of '${name}'`, () => {
      const ask = (): void =>
        authorizeRequest('/seqsvr.v1.StoreService/Register', { role: 'alloc', name }, { allocId });
      if (isAllowed) ask();
      else expect(ask).to.throw(SeqError).with.property('code', 'PERMISSION_DENIED');
    });
  }

  it('marks exactly the administrative changes, SaveSnapshot and GetLocalToken as isAudited', () => {
    const audited = methods.filter((method) => ACCESS.get(method)?.isAudited);
    expect(audited.map((method) => method.replace(/.*\//, '')).sort()).to.deep.equal(
      [
        'AddMember',
        'PromoteMember',
        'RemoveMember',
        'UpdateMember',
        'TransferLeader',
        'Rejoin',
        'DisarmAlarms',
        'SaveSnapshot',
      ]
        .concat([
          'MoveSections',
          'Rebalance',
          'PinSections',
          'SetPolicy',
          'SetLease',
          'DrainAlloc',
          'RemoveAlloc',
          'SetSets',
          'EnableKeys',
          'GetLocalToken',
          'RetireKeys',
          'RecordImport',
          'RaiseWriteTimeout',
          'HoldLevel',
          'CreateCluster',
          'RaiseLevel',
        ])
        .sort(),
    );
  });

  it('includes the caller, the method and the required roles in a denial', () => {
    expect(() => authorize('/seqsvr.v1.SeqService/Next', { name: 'scraper', role: 'monitor' })).to.throw(
      "monitor 'scraper' may not call /seqsvr.v1.SeqService/Next: it requires the role client or alloc or admin",
    );
  });
});

describe('principalOfAltNames', () => {
  for (const role of ROLES) {
    it(`reads ${role} from its URI`, () => {
      expect(
        principalOfAltNames(`DNS:a.example, URI:${uriOf({ role, name: 'a-1' })}, IP Address:127.0.0.1`),
      ).to.deep.equal({ role, name: 'a-1' });
    });
  }

  for (const [why, altNames] of [
    ['no alternative names', undefined],
    ['no seqsvr:// URI', 'DNS:a.example, URI:https://a.example/'],
    ['an unknown role', 'URI:seqsvr://root/a'],
    ['no name', 'URI:seqsvr://admin/'],
    ['an invalid name', 'URI:seqsvr://admin/a/b'],
    ['two seqsvr:// URIs', 'URI:seqsvr://client/a, URI:seqsvr://admin/a'],
    ['one valid and one invalid URI', 'URI:seqsvr://client/a, URI:seqsvr://root/a'],
    ['a URI embedded in a DNS name', 'DNS:"x, URI:seqsvr://admin/a, y"'],
    ['capital letters', 'URI:seqsvr://ADMIN/a'],
    ['a line break', 'URI:seqsvr://admin/a\n'],
  ] as const) {
    it(`returns undefined for a certificate with ${why}`, () => {
      expect(principalOfAltNames(altNames)).to.equal(undefined);
    });
  }
});

function verdict(method: string, principal: Principal | undefined): string {
  return codeOf(() => authorize(method, principal));
}

/** 'ok', or the code that it throws. */
function codeOf(ask: () => void): string {
  try {
    ask();
    return 'ok';
  } catch (error) {
    return SeqError.is(error) ? error.code : String(error);
  }
}

/** From the code that is generated from the .proto files: a service that somebody adds is in it. */
async function methodsOfAllServices(): Promise<string[]> {
  const folder = new URL('../../../../src/rpc/gen/', import.meta.url);
  const files = readdirSync(folder, { recursive: true, encoding: 'utf8' }).filter((file) =>
    /(?<!\.d)\.[jt]s$/.test(file),
  );
  const modules = await Promise.all(
    files.map((file) => import(new URL(file, folder).href) as Promise<Record<string, unknown>>),
  );
  return modules.flatMap((module) =>
    Object.entries(module)
      .filter(([name]) => name.endsWith('Service'))
      .flatMap(([, service]) =>
        Object.values(service as Record<string, { readonly path: string }>).map(({ path }) => path),
      ),
  );
}
