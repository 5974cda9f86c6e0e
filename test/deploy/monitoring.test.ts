import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { stringify } from 'yaml';
import { flagsIn } from '../../src/cli/print/help-page.ts';
import { runProgram } from '../../src/cli/program.ts';
import {
  alerts,
  expectations,
  metricsIn,
  panelExpressions,
  recordings,
  runbooks,
  shownMetrics,
} from '../harness/interfaces/monitoring.ts';
import { need, run } from '../harness/processes/tools.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** What Prometheus itself adds for each target. */
const OF_PROMETHEUS = ['up'];

describe('the shipped Prometheus and Grafana configuration', function () {
  // promtool plays hours of each alert, on a machine that may be busy.
  this.timeout(60_000);
  const expressions = (): { readonly title: string; readonly expr: string }[] => [
    ...alerts().map(({ alert, expr }) => ({ title: alert, expr })),
    ...recordings().map(({ record, expr }) => ({ title: record, expr })),
    ...panelExpressions(),
  ];

  it('has rules that pass promtool check rules', function () {
    need(this, 'promtool');
    const { code, text } = run('promtool', [
      'check',
      'rules',
      'deploy/prometheus/alerts.yml',
      'deploy/prometheus/recording.yml',
    ]);
    expect(code, text).to.equal(0);
  });

  it('has alerts that stay quiet before their cause and fire after it', function () {
    need(this, 'promtool');
    const { code, text } = run('promtool', ['test', 'rules', 'deploy/prometheus/alerts.test.yml']);
    expect(code, text).to.equal(0);
  });

  it('has a firing and a non-firing test case for exactly the defined alerts', () => {
    const expected = expectations();
    expect([...expected.keys()]).to.have.members(alerts().map(({ alert }) => alert));
    for (const [alert, kinds] of expected) expect([...kinds], alert).to.have.members(['fires', 'quiet']);
  });

  it('has a runbook with the right severity for exactly the defined alerts', () => {
    const sections = runbooks();
    const named = new Set<string>();
    for (const { alert, labels, annotations } of alerts()) {
      const [page, anchor = ''] = annotations.runbook_url.split('#');
      expect(page, alert).to.equal('docs/runbooks.md');
      expect(sections.get(anchor)?.split('\n')[2]?.toLowerCase(), `the severity of ${alert}`).to.include(
        labels.severity,
      );
      named.add(anchor);
    }
    expect([...named]).to.have.members([...sections.keys()]);
  });

  it('has a symptom, a cause and numbered commands in each runbook', () => {
    for (const text of runbooks().values())
      expect(text).to.match(/\*\*What you see:\*\* .+\n\n\*\*Cause:\*\* .+\n\n1\. [^]*`seq(ctl|svr) /);
  });

  it('has runbooks whose commands and flags exist', async () => {
    const commands = [...runbooks().values()].flatMap((text) => [
      ...text.matchAll(/`seq(?:ctl|svr) ([a-z]+(?: [a-z][a-z-]*)?)([^`]*)`/g),
    ]);
    expect(commands.length).to.be.above(50);
    for (const [whole, words = '', rest = ''] of commands) {
      let help = '';
      await runProgram([...words.split(' '), '--help'], {
        name: 'seqctl',
        output: { out: (text) => void (help += text), talk: () => undefined },
      });
      expect(help, whole).to.include(`seqctl ${words}`);
      expect(flagsIn(help), whole).to.include.members(rest.match(/(?<= --)[a-z-]+/g) ?? []);
    }
  });

  it('has a dashboard whose expressions Prometheus can parse', function () {
    need(this, 'promtool');
    const folder = temporaryFolder();
    const file = join(folder, 'panels.yml');
    const rules = panelExpressions().map(({ title, expr }, at) => ({
      record: `panel:${at}`,
      expr,
      labels: { title },
    }));
    writeFileSync(file, stringify({ groups: [{ name: 'panels', rules }] }));
    const { code, text } = run('promtool', ['check', 'rules', file]);
    expect(code, text).to.equal(0);
    expect(rules.length).to.be.greaterThan(30);
  });

  it('uses only metrics that a node exports or a rule records', async () => {
    const shown = await shownMetrics();
    const recorded = recordings().map(({ record }) => record);
    for (const { title, expr } of expressions()) {
      const names = metricsIn(expr);
      expect(names, `${title}: ${expr}`).to.have.length.greaterThan(0);
      for (const name of names) {
        const base = name.replace(/_(bucket|sum|count)$/, '');
        const isKnown =
          shown.has(name) ||
          shown.get(base)?.type === 'histogram' ||
          recorded.includes(name) ||
          OF_PROMETHEUS.includes(name);
        expect(isKnown, `${title}: no node shows ${name}`).to.equal(true);
      }
    }
  });

  it('applies rate() and increase() only to counters and histograms', async () => {
    const shown = await shownMetrics();
    for (const { title, expr } of expressions()) {
      for (const [, name = ''] of expr.matchAll(/\b(?:rate|increase)\((\w+)/g)) {
        const type = shown.get(name)?.type ?? shown.get(name.replace(/_(bucket|sum|count)$/, ''))?.type;
        expect(type, `${title}: ${name}`).to.be.oneOf(['counter', 'histogram']);
      }
    }
  });

  it('selects only label values that the metric exports', async () => {
    const shown = await shownMetrics();
    const asked = expressions().flatMap(({ expr }) => [
      ...expr.matchAll(/(seqsvr_\w+)\{[^}]*?\b(result|reason|kind|outcome)="([^"]+)"/g),
    ]);
    expect(asked.length).to.be.greaterThan(4);
    for (const [whole, name = '', label = '', value = ''] of asked) {
      const samples = [...(shown.get(name)?.samples.keys() ?? [])];
      expect(
        samples.some((sample) => sample.includes(`${label}="${value}"`)),
        whole,
      ).to.equal(true);
    }
  });

  it('metricsIn extracts metric names from PromQL, but no labels, functions or keywords', () => {
    expect(
      metricsIn(
        'sum by (set, le) (rate(a_total{x="b_c", y=~"d_.+"}[5m])) / on (set) group_right () e_f > 0.1 and up == 0',
      ),
    ).to.deep.equal(['a_total', 'e_f', 'up']);
    expect(metricsIn('instance:a_b:rate5m > 1')).to.deep.equal(['instance:a_b:rate5m']);
  });
});
