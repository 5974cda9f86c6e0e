import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { projectRoot } from '../harness/project-root.ts';
import { need, run } from '../harness/processes/tools.ts';

describe('files of the deployment', () => {
  it('pass yamllint --strict', function () {
    need(this, 'yamllint');
    const { code, text } = run('yamllint', ['--strict', '--config-file', 'deploy/.yamllint', 'deploy']);
    expect(text).to.equal('');
    expect(code).to.equal(0);
  });

  it('pass shellcheck', function () {
    need(this, 'shellcheck');
    const { code, text } = run('shellcheck', scripts());
    expect(text).to.equal('');
    expect(code).to.equal(0);
  });
});

describe('the GitHub Actions workflows', () => {
  it('pass actionlint', function () {
    need(this, 'actionlint');
    const files = readdirSync(join(projectRoot, '.github/workflows')).map((name) => `.github/workflows/${name}`);
    expect(files).to.include('.github/workflows/ci.yml');
    expect(run('actionlint', files)).to.deep.equal({ code: 0, text: '' });
  });
});

/** The gate with what it calls, and the shell scripts of the deployment and its tests. */
function scripts(): string[] {
  const others = ['deploy', 'test/machines', 'test/platforms'].flatMap((folder) =>
    readdirSync(join(projectRoot, folder), { recursive: true, encoding: 'utf8' }).map((name) => join(folder, name)),
  );
  return ['.ci/run', '.ci/install', 'scripts/install-packages.sh', ...others].filter((name) => {
    const path = join(projectRoot, name);
    return statSync(path).isFile() && /^#!.*\b(?:ba)?sh\b/.test(readFileSync(path, 'utf8'));
  });
}
