import { SeqError } from '../base/errors.ts';
import { joinNodePath } from '../base/paths.ts';
import { splitAddress } from '../model/address.ts';
import { parseName } from '../model/ids.ts';
import { type ListenAddresses, listenAddressesOf, portKeysOf } from './ports.ts';

/** The settings from which each worker's own name, ports and data directory are derived. */
interface WorkerSettings extends ListenAddresses<'alloc'> {
  readonly workers: number | undefined;
  readonly name: string;
  readonly advertise?: string | undefined;
  readonly dataDir?: string | undefined;
}

/**
 * Derives a worker's config, with its own name, ports and directory. `worker` counts from 1. Throws INVALID_ARGUMENT.
 */
export function workerConfig<Config extends WorkerSettings>(config: Config, worker: number): Config {
  const { workers, name, dataDir } = config;
  if (workers === undefined || worker < 1 || worker > workers)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `worker must be in [1, ${workers ?? 0}] according to the config, got ${worker}`,
    );
  const workerName = `${name}-${worker}`;
  const shifted = (address: string): string => offsetPort(address, worker - 1);
  return {
    ...config,
    name: workerName,
    ...listenAddressesOf('alloc', config, shifted),
    advertise: config.advertise && shifted(config.advertise),
    dataDir: dataDir === undefined ? undefined : joinNodePath(dataDir, workerName),
    workers: undefined,
  };
}

/** Throws INVALID_ARGUMENT unless every worker gets a valid name and its own ports. */
export function checkWorkers(config: WorkerSettings): void {
  const { workers } = config;
  if (workers === undefined) return;
  parseName(workerConfig(config, workers).name, "name, with a worker's number,");
  const last = workers - 1;
  const firstPorts = portKeysOf('alloc').flatMap((key) => {
    const port = config[key] === undefined ? 0 : splitAddress(config[key]).port;
    return port === 0 ? [] : [{ key, port }];
  });
  for (const [index, { key, port }] of firstPorts.entries()) {
    const other = firstPorts.slice(0, index).find((before) => Math.abs(before.port - port) <= last);
    if (other === undefined) continue;
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${key}: ${workers} workers take the ports ${other.port}..${other.port + last} ` +
        `for ${other.key} and ${port}..${port + last} for ${key}; these must not overlap`,
    );
  }
}

/** Port 0, which means any free port, stays 0. */
function offsetPort(address: string, by: number): string {
  const { host, port } = splitAddress(address);
  if (port === 0) return address;
  if (port + by > 65_535)
    throw new SeqError('INVALID_ARGUMENT', `worker ${by + 1} of ${address} would need port ${port + by}, past 65535`);
  return `${host}:${port + by}`;
}
