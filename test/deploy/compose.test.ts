import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect } from 'chai';
import { parse } from 'yaml';
import { z } from 'zod';
import { parseDurationMs } from '../../src/base/duration.ts';
import { parseStopLimitMs } from '../../src/daemon/stop-limits.ts';
import { projectRoot } from '../harness/project-root.ts';
import { readComposeFile } from '../harness/interfaces/compose-file.ts';
import { clusterIn, discordIn, portOf } from './configs.ts';
import { need, run } from '../harness/processes/tools.ts';

const FILE = 'deploy/compose/docker-compose.yml';
const CONFIG_IN_IMAGE = '/etc/seqsvr/config.yaml';

const prometheus = z.object({
  scrape_configs: z.array(
    z.object({ job_name: z.string(), static_configs: z.array(z.object({ targets: z.array(z.string()) })) }),
  ),
});

for (const path of [FILE, ...['single', 'small'].map((name) => `deploy/compose/${name}/docker-compose.yml`)]) {
  describe(path, () => {
    const file = readComposeFile(path);

    it('passes docker-compose config with every profile', function () {
      need(this, 'docker-compose');
      const { code, text } = run('docker-compose', [
        '-f',
        path,
        '--profile',
        'tools',
        '--profile',
        'observability',
        'config',
        '--quiet',
      ]);
      expect(code, text).to.equal(0);
    });

    it('publishes ports only on 127.0.0.1', () => {
      for (const [name, { ports }] of Object.entries(file.services))
        for (const port of ports) expect(port, name).to.match(/^127\.0\.0\.1:/);
    });

    it('sets the stop timeout of each node 5 to 10 s below its grace period', () => {
      for (const [name, { image, environment, stop_grace_period: grace = '10s' }] of Object.entries(file.services)) {
        if (image !== 'seqsvr:local' || name === 'seqctl') continue;
        const limitMs = parseStopLimitMs(environment['SEQSVR_STOP_TIMEOUT'] ?? '');
        expect(parseDurationMs(grace) - limitMs, name).to.be.within(5_000, 10_000);
      }
    });

    it('builds the image in one service, and never pulls it', () => {
      const ours = Object.values(file.services).filter(({ image }) => image === 'seqsvr:local');
      const builds = ours.flatMap(({ build }) => build ?? []);
      expect(builds).to.have.length(1);
      expect(existsSync(join(projectRoot, dirname(path), builds[0]!.context, builds[0]!.dockerfile))).to.equal(true);
      for (const service of ours) expect(service.pull_policy).to.equal('never');
    });
  });
}

describe('the compose file', () => {
  const file = readComposeFile(FILE);
  const cluster = clusterIn('deploy/compose/config');
  const nodes = [...cluster.stores, ...cluster.allocs];

  it('has three stores and three AllocSvrs, whose files make one cluster', () => {
    expect([cluster.stores.size, cluster.allocs.size]).to.deep.equal([3, 3]);
    expect(discordIn(cluster)).to.deep.equal([]);
  });

  for (const [name, config] of nodes) {
    it(`gives ${name} its config file, a data volume and the hostname that it advertises`, () => {
      const { hostname, volumes, ports } = file.services[name]!;
      expect(volumes).to.include(`./config/${name}.yaml:${CONFIG_IN_IMAGE}:ro`);
      const [, inside = ''] = volumes.find((volume) => volume.startsWith(`${name}:`))?.split(':') ?? [];
      expect(file.volumes).to.have.property(name);
      expect(config.dataDir).to.match(new RegExp(`^${inside}/`));
      expect(config.advertise).to.equal(`${hostname}:${portOf(config.listen)}`);
      // Only what clients dial leaves the network, under the same number, for the table names it. HTTP: one of them
      // answers for all.
      const dialled =
        config.role === 'alloc' ? [config.listen, ...(name === 'alloc-1' ? [config.httpListen!] : [])].map(portOf) : [];
      expect(ports).to.deep.equal(dialled.map((port) => `127.0.0.1:${port}:${port}`));
    });
  }

  it('stops AllocSvrs before the stores, which must commit the released sections', () => {
    for (const [name, { role }] of nodes)
      expect(file.services[name]?.depends_on, name).to.deep.equal(role === 'alloc' ? [...cluster.stores.keys()] : []);
  });

  it('has Prometheus scrape every admin port, with the job names that rules and dashboard use', () => {
    const { scrape_configs: jobs } = prometheus.parse(
      parse(readFileSync(join(projectRoot, 'deploy/prometheus/prometheus.yml'), 'utf8')),
    );
    const targets = jobs.map(({ job_name: job, static_configs: groups }) => [
      job,
      groups.flatMap((group) => group.targets),
    ]);
    const admin = (configs: Iterable<{ readonly name: string; readonly adminListen: string | undefined }>): string[] =>
      [...configs].map(({ name, adminListen }) => `${name}:${portOf(adminListen!)}`);
    expect(targets).to.deep.equal([
      ['seqsvr-store', admin(cluster.stores.values())],
      ['seqsvr-alloc', admin(cluster.allocs.values())],
    ]);
  });

  it('has a Prometheus configuration that passes promtool check config', function () {
    need(this, 'promtool');
    const { code, text } = run('promtool', ['check', 'config', 'deploy/prometheus/prometheus.yml']);
    expect(code, text).to.equal(0);
  });
});

describe('the annotated configuration files', () => {
  it('parse as one valid store config and one valid AllocSvr config', () => {
    const { stores, allocs } = clusterIn('deploy/config');
    expect([[...stores.keys()], [...allocs.keys()]]).to.deep.equal([['store'], ['alloc']]);
  });
});
