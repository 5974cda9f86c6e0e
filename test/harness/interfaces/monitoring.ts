import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { z } from 'zod';
import { systemClock } from '../../../src/base/clock.ts';
import { allocTelemetry, storeTelemetry } from '../../../src/daemon/telemetry.ts';
import { projectRoot } from '../project-root.ts';
import { readPage, type Shown } from './metrics-page.ts';

const annotations = z.strictObject({ summary: z.string(), description: z.string(), runbook_url: z.string() });
const severity = z.enum(['critical', 'warning', 'info']);
const alert = z.strictObject({
  alert: z.string(),
  expr: z.string(),
  for: z.string(),
  labels: z.strictObject({ severity }),
  annotations,
});
const recording = z.strictObject({ record: z.string(), expr: z.string() });
const group = <Rule extends z.ZodType>(rule: Rule) =>
  z.object({ groups: z.array(z.object({ name: z.string(), rules: z.array(rule) })) });
const ruleTest = z.object({
  tests: z.array(
    z.object({ alert_rule_test: z.array(z.object({ alertname: z.string(), exp_alerts: z.array(z.unknown()) })) }),
  ),
});
const dashboard = z.object({
  annotations: z.object({ list: z.array(z.object({ expr: z.string() })) }),
  panels: z.array(
    z.object({ id: z.number(), title: z.string(), targets: z.array(z.object({ expr: z.string() })).default([]) }),
  ),
});

export type Alert = z.infer<typeof alert>;

/** Reads the alert rules. `root` is the checkout of another version, and defaults to this project. */
export const alerts = (root?: string): Alert[] =>
  group(alert)
    .parse(readYaml('deploy/prometheus/alerts.yml', root))
    .groups.flatMap(({ rules }) => rules);
export const recordings = (root?: string): z.infer<typeof recording>[] =>
  group(recording)
    .parse(readYaml('deploy/prometheus/recording.yml', root))
    .groups.flatMap(({ rules }) => rules);

/** The text of every runbook, by its anchor. */
export function runbooks(): ReadonlyMap<string, string> {
  const sections = readFileSync(join(projectRoot, 'docs/runbooks.md'), 'utf8').match(
    /(?<=^### )[^]+?(?=^#|$(?![^]))/gm,
  );
  return new Map(sections?.map((text) => [text.slice(0, text.indexOf('\n')).toLowerCase(), text]));
}

/** Returns for each alert whether alerts.test.yml has a test in which it fires, and one in which it stays quiet. */
export function expectations(): ReadonlyMap<string, ReadonlySet<'fires' | 'quiet'>> {
  const expected = new Map<string, Set<'fires' | 'quiet'>>();
  for (const { alert_rule_test: rows } of ruleTest.parse(readYaml('deploy/prometheus/alerts.test.yml')).tests) {
    for (const { alertname, exp_alerts: fired } of rows) {
      expected.set(alertname, (expected.get(alertname) ?? new Set()).add(fired.length === 0 ? 'quiet' : 'fires'));
    }
  }
  return expected;
}

/** Every expression of the dashboard, its variables filled in as Grafana does. */
export function panelExpressions(root = projectRoot): { readonly title: string; readonly expr: string }[] {
  const { annotations: marks, panels } = dashboard.parse(
    JSON.parse(readFileSync(join(root, 'deploy/grafana/seqsvr.json'), 'utf8')),
  );
  const all = [
    ...panels.flatMap(({ title, targets }) => targets.map(({ expr }) => ({ title, expr }))),
    ...marks.list.map(({ expr }) => ({ title: 'annotation', expr })),
  ];
  return all.map(({ title, expr }) => ({
    title,
    expr: expr.replaceAll('$__rate_interval', '1m').replaceAll('$set', '.*'),
  }));
}

/**
 * Returns the metrics that the registries of a StoreSvr and an AllocSvr render before the node starts, plus the other
 * metrics that the program writes for Prometheus.
 */
export async function shownMetrics(): Promise<ReadonlyMap<string, Shown>> {
  const pages = [
    storeTelemetry({ version: 'x', clock: systemClock, dataDir: '.' }).metrics,
    allocTelemetry({ name: 'a1', version: 'x', clock: systemClock }).metrics,
  ].map((metrics) => metrics.render());
  // Scheduled backups write their metrics for a node exporter without a registry, so read them from the source.
  const schedule = readFileSync(join(projectRoot, 'src/cli/snapshot/schedule.ts'), 'utf8');
  const written = [...schedule.matchAll(/# TYPE (\w+) (\w+)/g)].map(([, name = '', type = '']): [string, Shown] => [
    name,
    { type, samples: new Map() },
  ]);
  // A gateway registers its own gauge only when it starts.
  const gateway = readFileSync(join(projectRoot, 'src/daemon/gateway.ts'), 'utf8');
  const gauges = [...gateway.matchAll(/\.gauge\(\s*'(\w+)'/g)].map(([, name = '']): [string, Shown] => [
    name,
    { type: 'gauge', samples: new Map() },
  ]);
  return new Map([...(await Promise.all(pages)).flatMap((page) => [...readPage(page)]), ...written, ...gauges]);
}

/** Returns the metric names in a PromQL expression. It ignores strings, labels, functions and keywords. */
export function metricsIn(expr: string): string[] {
  const bare = expr
    .replaceAll(/"[^"]*"/g, '""')
    .replaceAll(/\b(?:by|on|without|ignoring|group_left|group_right)\s*\([^)]*\)/g, ' ')
    .replaceAll(/\{[^}]*\}/g, '{}');
  return [...bare.matchAll(/(?<![\w:])([a-z_][\w:]*)\b(?!\s*\()/g)].flatMap(([, name = '']) =>
    /_|^up$/.test(name) && !name.startsWith('group_') ? [name] : [],
  );
}

function readYaml(file: string, root = projectRoot): unknown {
  return parse(readFileSync(join(root, file), 'utf8'));
}
