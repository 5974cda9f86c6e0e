import { Guest } from './guest.ts';

/** A Debian machine that boot.sh runs under systemd-nspawn. */
export class Machine extends Guest {
  /** Runs a script as root in the operator's home directory, and returns what it printed. Faster than ssh. */
  run(script: string): string {
    const path = 'PATH=/usr/local/bin:/usr/bin:/usr/sbin';
    return this.enter(['env', '-i', '-C', '/home/ops', 'HOME=/root', path, 'sh', '-ec', `umask 022; ${script}`]);
  }

  /** One property of a unit, as `systemctl show` names them. */
  show(unit: string, property: string): string {
    return this.run(`systemctl show --value --property ${property} ${unit}`);
  }

  /** The messages that journalctl selects with these arguments. */
  journal(filter: string): string {
    return this.run(`journalctl --sync; journalctl --quiet --output cat ${filter}`);
  }
}
