import { readFileSync } from 'node:fs';
import { expect } from 'chai';
import gte from 'semver/functions/gte.js';
import { MINIMUM_VERSIONS, dependencyFindings, requireDependencies } from '../../../src/daemon/dependency-floors.ts';
import { RefusedError } from '../../../src/daemon/exit.ts';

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

  it('reject the versions of Node that a gRPC caller can abort', () => {
    const on = (version: string) => dependencyFindings(({ name }) => (name === 'node' ? version : undefined));
    for (const version of ['20.20.2', '24.14.0', '26.0.0'])
      expect(() => requireDependencies(on(version))).to.throw(RefusedError, /26\.1\.0.*CVE-2026-27135/);
    requireDependencies(on('26.1.0'));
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
