import { systemClock } from '../../../src/base/clock.ts';
import { messageOf } from '../../../src/base/errors.ts';
import { SeqClient } from '../../../src/client/client.ts';
import type { TestCluster } from '../../harness/cluster/cluster.ts';
import { mappedCounterOf, openNodeFeed } from '../../harness/feed/node-feed.ts';
import type { Backend } from '../../harness/feed/scene.ts';
import { skip } from '../../harness/skip.ts';
import { scaled } from '../../harness/slowdown.ts';
import { LANGUAGES } from '../languages.ts';
import { Library } from '../library.ts';
import { DrivenFeed } from './driver.ts';

interface BackendOptions {
  /** The node to whose Redis port the libraries connect. */
  readonly node: string;
  /** The client that reserves the scenarios' numbers. */
  readonly writer: SeqClient;
  /** Receives the functions that stop what was started. */
  readonly cleanUps: (() => unknown)[];
}

/** Builds the driver of each library that has a feed, or skips the suite. */
export async function buildFeedDrivers(context: Mocha.Context): Promise<void> {
  for (const language of LANGUAGES.filter(({ feeds }) => feeds !== undefined)) {
    await language.fetch().catch((error: unknown) => skip(context, messageOf(error)));
    await language.build?.();
  }
}

/** Starts the driver of each library, and returns their backends by name. */
export function startBackends(cluster: TestCluster, { node, writer, cleanUps }: BackendOptions): Map<string, Backend> {
  const warnings: string[] = [];
  const own = SeqClient.lazy({ endpoints: cluster.endpoints, onWarning: (text) => warnings.push(text) });
  const write = () => own.key('other').write(() => undefined);
  const common = { clock: systemClock, scaled, awaitsSlowReads: false, reserve: (id: string) => reserve(writer, id) };
  const backends = new Map<string, Backend>();
  backends.set('Node', { ...common, open: async (table, it) => openNodeFeed(own, table, { ...it, warnings, write }) });
  cleanUps.push(() => own.close());
  for (const [name, command] of LANGUAGES.flatMap(({ feeds = {} }) => Object.entries(feeds))) {
    const library = new Library(command, `redis://${cluster.addressOf(node, 'redisListen')}`);
    cleanUps.push(() => library.kill());
    const open: Backend['open'] = async (table, settings) => {
      const feed = await DrivenFeed.open(library, table, settings);
      cleanUps.push(() => feed.dispose());
      return feed;
    };
    backends.set(name, { ...common, open });
  }
  return backends;
}

async function reserve(client: SeqClient, id: string): ReturnType<Backend['reserve']> {
  const counter = mappedCounterOf(client, id);
  const { id: reservation, seq } = await counter.reserve();
  return {
    seq,
    settle: () => counter.settle(reservation, { seq }),
    cancel: () => counter.settle(reservation, { seq, cancel: true }),
  };
}
