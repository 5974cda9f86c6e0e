import { setPriority } from 'node:os';
import { ATTACKS } from './attacks/all.ts';

/**
 * The hostile client, a process of its own: `abuser.ts NAME HOST PORT light|full`. It attacks until its parent asks
 * for its tally, or is gone. It has the lowest priority, so that it takes no CPU from the server that is measured.
 */
setPriority(19);
const [name, host = '', port = '', size] = process.argv.slice(2);
const attack = ATTACKS.find((one) => one.name === name);
if (attack === undefined) throw new Error(`no attack is called ${name}`);

const tally = new Map<string, number>();
const note = (what: string, count = 1): void => void tally.set(what, (tally.get(what) ?? 0) + count);
process.on('message', () => process.send?.(Object.fromEntries(tally), () => process.exit(0)));
process.on('disconnect', () => process.exit(0));
process.send?.('ready');
await (size === 'light' ? (attack.light ?? attack) : attack).run({ host, port: Number(port), note });
