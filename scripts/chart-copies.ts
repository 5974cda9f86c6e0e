// Writes the files of deploy/k8s that are rendered from the Helm chart, and the chart's copy of the Prometheus rules.
// Run `node scripts/chart-copies.ts` after you change the chart or the rules. With --check it writes nothing, and
// exits with 1 if a file is out of date. Needs helm.
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { root } from './build.ts';

type File = [path: string, text: string];
/** Returns the rendered text of one of the chart's templates. */
type Output = (template: string) => string;

const CHART = 'deploy/helm/seqsvr';
const HEADER = `# Generated from ${CHART} by scripts/chart-copies.ts.\n`;
/** The chart refuses the example id of the kustomize files, so it is rendered with this one. */
const RENDERED_ID = 'ad'.repeat(16);
const ID_COMMENT = '# Generate your own with `openssl rand -hex 16`, and use it in all three files.\n';
const EXAMPLE_ID = 'b1f4a7c09d2e4f6185c3d7e9a0b2c4d6';
/** No store starts with this, so two production clusters cannot share an id by accident. */
const MISSING_ID = 'YOUR-CLUSTER-ID';

/**
 * Turns rendered text into the form that the kustomize files have had since their first release. Running deployments
 * cannot change their names, selectors or claim templates, and overlays and certificates rely on the short names.
 */
const REWRITES: readonly [RegExp, string][] = [
  [/^# Source: .*\n/gm, ''],
  [/^ {2}namespace: .*\n/gm, ''],
  [/(?:, )?app\.kubernetes\.io\/part-of: seqsvr, app\.kubernetes\.io\/instance: "seqsvr"/g, ''],
  [/\{ matchLabels: \{ +\} \}/g, '{}'],
  [/\.seqsvr\.svc\.cluster\.local/g, ''],
  [/^ *annotations:(?: \{.*\}|\n *checksum\/config: .*)\n/gm, ''],
  [/-config-[0-9a-f]{8}\b/g, '-config'],
  [/image: seqsvr:.*/g, 'image: seqsvr'],
];

const files = new Map([...kustomizeFiles(), ...ruleFiles()]);
if (process.argv[2] === '--check') {
  const stale = [...files].filter(
    ([path, text]) => !existsSync(join(root, path)) || readFileSync(join(root, path), 'utf8') !== text,
  );
  for (const [path] of stale) console.error(`${path} is out of date: run node scripts/chart-copies.ts`);
  process.exitCode = stale.length === 0 ? 0 : 1;
} else {
  for (const [path, text] of files) writeFileSync(join(root, path), text);
}

function kustomizeFiles(): File[] {
  const plain = render(
    'tls.mode=none,alloc.replicas=3,monitoring.enabled=true,monitoring.rules=false,monitoring.set=main',
  );
  const base = ['store', 'alloc', 'seqctl', 'services', 'service-account', 'disruption-budgets', 'network-policies'];
  const files: File[] = [
    ...base.map((name): File => [`base/${name}.yaml`, HEADER + withoutPrefix(plain(name))]),
    ['components/backup/backup.yaml', HEADER + withoutPrefix(plain('backup'))],
    ['components/pod-monitor/pod-monitors.yaml', HEADER + plain('monitoring')],
    ...configFiles('base', plain),
    ...configFiles('overlays/tls', render('tls.mode=secret,alloc.replicas=3')),
    ...configFiles('overlays/prod', render('tls.mode=secret,alloc.replicas=5'), MISSING_ID).filter(([path]) =>
      /store-|alloc-[34]/.test(path),
    ),
  ];
  return files.map(([path, text]) => [`deploy/k8s/${path}`, text]);
}

/** Helm reads no file outside the chart, and a link would not survive `npm pack`. */
function ruleFiles(): File[] {
  return ['recording.yml', 'alerts.yml'].map((name) => [
    `${CHART}/rules/${name}`,
    '# Copied from deploy/prometheus by scripts/chart-copies.ts.\n' +
      readFileSync(join(root, 'deploy/prometheus', name), 'utf8'),
  ]);
}

/** Renders the chart, and returns a function that gives the rewritten output of one template. */
function render(values: string): Output {
  const args = ['template', 'seqsvr', CHART, '--namespace', 'seqsvr', '--set', `clusterId=${RENDERED_ID},${values}`];
  const documents = execFileSync('helm', args, { cwd: root, encoding: 'utf8' }).split(/^---\n/m);
  return (template) =>
    documents
      .filter((text) => text.startsWith(`# Source: seqsvr/templates/${template}.yaml\n`))
      .map((text) => `${REWRITES.reduce((result, [from, to]) => result.replaceAll(from, to), text).trim()}\n`)
      .join('---\n');
}

function withoutPrefix(text: string): string {
  return text.replaceAll(
    /(?<!app\.kubernetes\.io\/name: )\bseqsvr-(?=store|alloc|seqctl|backup|default-deny|admin|egress)/g,
    '',
  );
}

/** Users set their cluster id in the files of the stores only, so those of the AllocSvrs have none. */
function configFiles(folder: string, output: Output, id = EXAMPLE_ID): File[] {
  return withoutPrefix(output('config'))
    .split(/^---\n/m)
    .flatMap((text) => Object.entries<string>(parse(text).data))
    .map(([name, text]) => [
      `${folder}/config/${name}`,
      text.replace(/^cluster: .*\n/m, name.startsWith('store') ? `${ID_COMMENT}cluster: '${id}'\n` : ''),
    ]);
}
