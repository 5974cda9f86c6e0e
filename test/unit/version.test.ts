import { readFileSync } from 'node:fs';
import { expect } from 'chai';

/** Where a file says the version of the package, in its own way. */
const NAMED: readonly { readonly file: string; readonly pattern: RegExp }[] = [
  { file: 'package-lock.json', pattern: /"name": "seqsvr",\s+"version": "([^"]+)"/g },
  { file: 'README.md', pattern: /seqsvr-(\d[\w.-]*)\.tgz/g },
  { file: 'docs/client.md', pattern: /seqsvr-(\d[\w.-]*)\.tgz/g },
  { file: 'deploy/k8s/overlays/prod/kustomization.yaml', pattern: /name: seqsvr,.*newTag: ([\w.-]+)/g },
  { file: 'deploy/helm/seqsvr/Chart.yaml', pattern: /^(?:version|appVersion): (.+)/gm },
  { file: 'clients/python/pyproject.toml', pattern: /^version = "(.+)"/gm },
  { file: 'clients/java/pom.xml', pattern: /<artifactId>seqsvr<\/artifactId>\s*<version>(.+)<\/version>/g },
];

describe('the version of package.json', () => {
  const { version } = JSON.parse(readFileSync('package.json', 'utf8')) as { readonly version: string };

  for (const { file, pattern } of NAMED) {
    it(`is the one that ${file} names`, () => {
      const named = [...readFileSync(file, 'utf8').matchAll(pattern)].map(([, found]) => found);
      expect(new Set(named)).to.deep.equal(new Set([version]));
    });
  }

  it('has a section in CHANGELOG.md', () => {
    expect(readFileSync('CHANGELOG.md', 'utf8')).to.match(new RegExp(`^## ${version.replaceAll('.', '\\.')}$`, 'm'));
  });
});
