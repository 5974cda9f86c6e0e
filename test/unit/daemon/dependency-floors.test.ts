import { readFileSync } from 'node:fs';
import { expect } from 'chai';
import gte from 'semver/functions/gte.js';
import {
  MINIMUM_VERSIONS,
  dependencyFindings,
  http2DefectOf,
  requireDependencies,
  requireNodeFor,
} from '../../../src/daemon/dependency-floors.js';
import { RefusedError } from '../../../src/daemon/exit.js';

describe('minimum dependency versions', () => {
  for (const [version, isHighEnough] of [
    ['1.14.10', true],
    ['1.9.15', false],
    ['1.14.4-rc.1', false],
  ] as const) {
    it(`${isHighEnough ? 'accept' : 'reject'} grpc-js ${version}`, () => {
      const findings = dependencyFindings(({ name }) => (name === '@grpc/grpc-js' ? version : undefined));
      expect(findings.every((finding) => finding.isHighEnough)).to.equal(isHighEnough);
    });
  }

  it('let Node 20 listen only on loopback', () => {
    const loopback = ['127.0.0.1:7070', 'localhost:7071', '[::1]:7072'];
    requireNodeFor(loopback, '20.20.2');
    for (const address of ['0.0.0.0:7079', '*:7079', '[::]:7079', '10.0.0.1:7079', 'seq.example:7079']) {
      expect(() => requireNodeFor([...loopback, address], '20.20.2')).to.throw(RefusedError, `got ${address}:`);
      requireNodeFor([address], '22.12.0');
    }
  });

  it("name the defect of Node 20's HTTP/2 library, and none in a corrected one", () => {
    expect(http2DefectOf({ node: '20.20.2', nghttp2: '1.61.0' })?.problem).to.match(
      /20\.20\.2.*1\.61\.0.*CVE-2026-27135/,
    );
    expect(http2DefectOf({ node: '24.14.0', nghttp2: '1.68.0' })?.advice).to.include('latest Node 24');
    for (const nghttp2 of ['1.68.1', '1.100.0', undefined]) expect(http2DefectOf({ nghttp2 })).to.equal(undefined);
  });

  it('are met by the installed packages, all of which are found', () => {
    const findings = dependencyFindings();
    expect(findings.filter(({ isHighEnough, version }) => !isHighEnough || version === undefined)).to.deep.equal([]);
    requireDependencies(findings);
  });

  it('do not exceed the lowest versions that package.json allows', () => {
    const { dependencies, engines } = JSON.parse(readFileSync('package.json', 'utf8'));
    const asked: Readonly<Record<string, string>> = { ...dependencies, node: engines.node };
    for (const { name, least } of MINIMUM_VERSIONS) {
      for (const range of asked[name]?.split(' || ') ?? [])
        expect(gte(range.replace(/^(\^|>=)/, ''), least), `${name}: ${range}`).to.equal(true);
    }
  });

  it('requireDependencies throws RefusedError for an older version, with the minimum and reason', () => {
    const findings = dependencyFindings(({ name }) => (name === '@grpc/grpc-js' ? '1.14.3' : undefined));
    expect(() => requireDependencies(findings))
      .to.throw(
        RefusedError,
        '@grpc/grpc-js must be at least 1.14.4, got 1.14.3: a malformed request crashes the server',
      )
      .with.property('message')
      .that.includes('npm ls @grpc/grpc-js');
  });

  it('requireDependencies ignores packages that are not installed', () => {
    requireDependencies(dependencyFindings(() => undefined));
  });
});
