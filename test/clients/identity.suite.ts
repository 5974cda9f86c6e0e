import { join } from 'node:path';
import { messageOf } from '../../src/base/errors.ts';
import type { Command } from '../harness/processes/run.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { Application, type Client } from './identity/application.ts';
import { CHOICES, replacements, type Scenario } from './identity/scenarios.ts';
import { type Servers, type Stops, startServers } from './identity/servers.ts';
import type { Language } from './languages/language.ts';
import { LANGUAGES } from './languages.ts';

const LIMIT_MS = 900_000;
/** Scenarios mostly wait for a client to give up, so several run at once. */
const CONCURRENT_MAX = 8;
const NODE: Command = [process.execPath, join(projectRoot, 'test/clients/node/library.ts')];

interface Subject extends Client {
  readonly name: string;
  readonly language?: Language;
}

interface Case {
  readonly subject: Subject;
  readonly scenario: Scenario;
  readonly key: string;
  /** Reports the failure, or `undefined`, to the case's test. */
  readonly finish: (failure: unknown) => void;
}

/** The release selects them by the language in their names. */
const SUBJECTS: readonly Subject[] = [
  { name: 'Node through gateways', command: NODE, port: 'gateway' },
  { name: 'Node without gateways', command: NODE, port: 'alloc' },
  ...LANGUAGES.flatMap((language) =>
    Object.entries({ [language.name]: language.library, [`${language.name} asyncio`]: language.asyncLibrary }).flatMap(
      ([name, command]): Subject[] => (command === undefined ? [] : [{ name, command, port: 'redis', language }]),
    ),
  ),
];

describe('cluster identity', function () {
  this.timeout(LIMIT_MS).slow(60_000);
  const selected: Case[] = [];
  const absences = new Map<Language | undefined, string>();
  const stops: Stops = [];

  function define(subject: Subject, scenarios: Readonly<Record<string, Scenario>>): void {
    for (const [title, scenario] of Object.entries(scenarios)) {
      const test = it(title, async function () {
        const absence = absences.get(subject.language);
        if (absence !== undefined) skip(this, `the libraries of ${subject.name} could not be fetched: ${absence}`);
        const failure = await outcome;
        if (failure !== undefined) throw failure as Error;
      });
      const outcome = new Promise<unknown>((finish) => {
        if (new RegExp(process.env['SEQSVR_CLIENTS_SELECTION'] ?? '').test(test.fullTitle()))
          selected.push({ subject, scenario, key: `inbox/${selected.length}`, finish });
      });
    }
  }

  before(async function () {
    for (const language of new Set(selected.flatMap(({ subject }) => subject.language ?? []))) {
      const why = await language.fetch().then(() => undefined, messageOf);
      if (why === undefined) await language.build?.();
      else absences.set(language, why);
    }
    const hasGateways = selected.some(({ subject }) => subject.port === 'gateway');
    const servers = await startServers(this, stops, { hasGateways });
    await servers.prepareKeys(selected.map(({ key }) => key));
    const queue = selected.filter(({ subject }) => !absences.has(subject.language)).values();
    const workers = Array.from({ length: CONCURRENT_MAX }, async () => {
      for (const next of queue) await run(next, servers).then(next.finish, next.finish);
    });
    stops.push(() => Promise.all(workers));
  });

  after(async () => {
    for (const stop of stops.toReversed()) await stop();
  });

  for (const subject of SUBJECTS) {
    describe(`in ${subject.name}`, () => {
      define(subject, CHOICES);
      // This client calls the addresses in the routing table, where a tap cannot replace the server.
      if (subject.port === 'alloc') return;
      const [single, listed] = [replacements((server) => server), replacements((server) => [server, server])];
      describe('with one address', () => define(subject, single));
      describe('with a list', () => define(subject, listed));
    });
  }
});

async function run({ subject, scenario, key }: Case, servers: Servers): Promise<void> {
  const app = new Application(subject, key);
  try {
    await scenario(app, servers);
  } catch (error) {
    throw new Error(`${(error as Error).stack}\n${app.warnings}`, { cause: error });
  } finally {
    await app.stop();
  }
}
