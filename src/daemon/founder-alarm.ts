import { statSync } from 'node:fs';
import { type Clock, every } from '../base/clock.js';
import { loadConfig, type NodeConfig } from '../config/config.js';
import { type ActiveAlarms, joinStep } from '../model/alarms.js';
import { alarmsToWire } from '../rpc/codec/model.js';
import type { GetStatusResponse } from '../rpc/gen/seqsvr/v1/admin.js';
import { DISK_CHECK_EVERY_MS } from './alarms.js';

export interface FounderWatch {
  /** Checks now, and returns the fields of the store's status that depend on the result. */
  status(): Pick<GetStatusResponse, 'alarms' | 'founderAlarm' | 'foundingFile'>;
  stop(): void;
}

/**
 * Keeps the alarm FOUNDER up to date. Only the next start can bootstrap, so the alarm follows the file on disk, and a
 * correction needs no restart.
 */
export function watchFounder(options: {
  readonly config: NodeConfig;
  /** The absolute path of `config`. Absent for `serve`, which draws a new cluster id for an empty directory. */
  readonly file: string | undefined;
  /** Whether the cluster has grown, or continues one that was restored or recovered. */
  readonly mustJoin: () => boolean;
  readonly alarms: ActiveAlarms;
  readonly clock: Clock;
}): FounderWatch {
  const { config, file = '', mustJoin, alarms, clock } = options;
  const isFounder = file !== '' && foundsAlone(config) ? followFile(file) : () => false;
  const status: FounderWatch['status'] = () => {
    const foundingFile = isFounder() ? file : '';
    if (foundingFile !== '' && mustJoin())
      alarms.raise('FOUNDER', joinStep({ name: config.name, file }), clock.wallMs());
    else alarms.disarm('FOUNDER');
    const all = alarmsToWire(alarms.alarms);
    const founderAlarm = all.find(({ kind }) => kind === 'FOUNDER');
    return { alarms: all.filter((alarm) => alarm !== founderAlarm), founderAlarm, foundingFile };
  };
  return { status, stop: every(clock, DISK_CHECK_EVERY_MS, status) };
}

function foundsAlone(config: NodeConfig): boolean {
  return config.role === 'store' && !config.join && config.members.length === 1;
}

/** Returns a function that tells whether the file still bootstraps alone. It parses the file only after a change. */
function followFile(file: string): () => boolean {
  let last = { stamp: '', isFounder: true };
  return () => {
    try {
      const stats = statSync(file);
      const stamp = `${stats.ino} ${stats.size} ${stats.ctimeMs}`;
      // Reading a pipe again would block.
      if (stamp !== last.stamp && stats.isFile()) last = { stamp, isFounder: foundsAlone(loadConfig(file)) };
      return last.isFounder;
    } catch {
      // A missing or invalid file is no proof of a correction.
      return true;
    }
  };
}
