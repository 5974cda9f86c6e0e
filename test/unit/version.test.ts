import { readFileSync } from 'node:fs';
import { expect } from 'chai';
import { pathsBelow } from '../harness/platform.ts';

/** The manifests that must state the version, each with its syntax. */
const MANIFESTS: readonly { readonly file: string; readonly pattern: RegExp }[] = [
  { file: 'package-lock.json', pattern: /"name": "seqsvr",\s+"version": "([^"]+)"/g },
  { file: 'deploy/k8s/overlays/prod/kustomization.yaml', pattern: /name: seqsvr,.*newTag: ([\w.-]+)/g },
  { file: 'deploy/helm/seqsvr/Chart.yaml', pattern: /^(?:version|appVersion): (.+)/gm },
  { file: 'clients/python/pyproject.toml', pattern: /^version = "(.+)"/gm },
];
/** How a page or a Maven file names an archive or an artifact of this project. */
const MENTION =
  /(?<=seqsvr(?:-server|-client)?-)\d[\w.-]*(?=\.tgz)|(?<=seqsvr:seqsvr:|>seqsvr<\/artifactId>\s*<version>)\d[\w.-]*/g;

describe('the version of package.json', () => {
  const { version } = JSON.parse(readFileSync('package.json', 'utf8')) as { readonly version: string };

  for (const { file, pattern } of MANIFESTS) {
    it(`matches the version in ${file}`, () => {
      const named = [...readFileSync(file, 'utf8').matchAll(pattern)].map(([, found]) => found);
      expect(new Set(named)).to.deep.equal(new Set([version]));
    });
  }

  it('matches every pom.xml, and every archive and artifact name in the documentation', () => {
    const files = ['clients', 'docs', 'examples'].flatMap((folder) =>
      pathsBelow(folder).map((name) => `${folder}/${name}`),
    );
    const mentions = ['README.md', ...files.filter((file) => /(?:\.md|\bpom\.xml)$/.test(file))].flatMap((file) =>
      (readFileSync(file, 'utf8').match(MENTION) ?? []).map((found) => ({ file, found })),
    );
    expect(mentions.filter(({ found }) => found !== version)).to.deep.equal([]);
    expect(mentions.map(({ file }) => file)).to.include.members([
      'README.md',
      'docs/client.md',
      'clients/java/pom.xml',
      'examples/java/pom.xml',
    ]);
  });

  it('has a section in CHANGELOG.md', () => {
    expect(readFileSync('CHANGELOG.md', 'utf8')).to.match(new RegExp(`^## ${version.replaceAll('.', '\\.')}$`, 'm'));
  });
});
