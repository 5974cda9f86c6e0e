import { Proxy, type ProxyCounts, type ProxyFaults, type ProxyRoute } from './proxy.ts';

/** A request from the test to a proxy that runs in another network namespace. */
export type ProxyOrder = { readonly id: number; readonly open?: ProxyRoute; readonly faults?: ProxyFaults };
/** The proxy's reply to a ProxyOrder. */
export interface ProxyAnswer {
  readonly id: number;
  readonly counts: ProxyCounts;
  readonly error?: string;
}

// `proxy-main.ts PLACE` runs as a separate process in that place's network namespace, and exits with the test. It does
// not identify the source of a connection, because the packet filter handles directional cuts.
const proxy = new Proxy({ place: process.argv[2] ?? '', sourceOf: () => '' });
// Ignore Ctrl-C, which reaches the whole process group. The test decides when this process exits.
process.on('SIGINT', () => undefined);
process.on('disconnect', () => process.exit(0));
process.on('message', (order: ProxyOrder) => {
  obey(order).then(
    () => answer({ id: order.id, counts: proxy.counts }),
    (error: unknown) => answer({ id: order.id, counts: proxy.counts, error: String(error) }),
  );
});

async function obey({ open, faults }: ProxyOrder): Promise<void> {
  if (open !== undefined) await proxy.open(open);
  if (faults !== undefined) proxy.apply(faults);
}

function answer(message: ProxyAnswer): void {
  process.send?.(message);
}
