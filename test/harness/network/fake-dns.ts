import dns from 'node:dns';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

/** How the name servers behave. */
export interface DnsState {
  readonly delayMs?: number;
  readonly isFailing?: boolean;
}

/** Resolves every name of this process to 127.0.0.1, until the returned function is called. */
export function fakeDns(stateNow: () => DnsState): () => void {
  const [{ lookup }, { lookup: lookupAsync }] = [dns, dns.promises];
  // Sockets and listeners use this callback form, which has no faults. Only gRPC channels use the faulty promise form.
  const loopback = (_host: string, ...rest: unknown[]): unknown => Reflect.apply(lookup, dns, ['127.0.0.1', ...rest]);
  const faulty = async (host: string): Promise<unknown> => {
    const { delayMs = 0, isFailing = false } = stateNow();
    await sleep(delayMs);
    if (isFailing) throw new Error(`getaddrinfo EAI_AGAIN ${host}`);
    return promisify(lookup)('127.0.0.1', { all: true });
  };
  Object.assign(dns, { lookup: loopback });
  Object.assign(dns.promises, { lookup: faulty });
  return () => {
    Object.assign(dns, { lookup });
    Object.assign(dns.promises, { lookup: lookupAsync });
  };
}

// A process that preloads this module reads its DnsState from a JSON file.
const file = process.env['FAKE_DNS_FILE'];
if (file !== undefined) fakeDns(() => JSON.parse(readFileSync(file, 'utf8')) as DnsState);
