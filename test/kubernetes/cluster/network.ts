import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import type { Api } from './api.ts';
import type { Pod } from './objects.ts';
import { rulesetOf } from './policies.ts';

/** The address of every node, which is also the pods' router and name server. */
export const NODE_ADDRESS = '10.10.0.1';
export const POD_RANGE = '10.244.0.0/16';
export const SERVICE_RANGE = '10.96.0.0/16';

export interface Link {
  readonly address: string;
  /** The name of the network namespace, and of its interface on the node. */
  readonly name: string;
}

/**
 * The network plugin: a routed network namespace for each pod, and NetworkPolicies as packet filters. No address is
 * used twice.
 */
export class PodNetwork {
  readonly #api: Api;
  readonly #pods = new Map<string, Pod>();
  #linkCount = 0;
  #ruleset = '';

  constructor(api: Api) {
    this.#api = api;
    api.on('change', () => this.#enforce());
  }

  /** Sets up this process's network namespace, which must be new, as the node's. */
  static prepare(): void {
    if (Object.keys(networkInterfaces()).length > 0)
      throw new Error('this suite needs a network namespace of its own: run it with `node test/kubernetes/main.ts`');
    // Packets for a deleted pod vanish without an answer, which is the harder case for its callers.
    ip([
      'link set lo up',
      `address add ${NODE_ADDRESS}/32 dev lo`,
      `route add blackhole ${POD_RANGE}`,
      `route add ${SERVICE_RANGE} dev lo`,
    ]);
    writeFileSync('/proc/sys/net/ipv4/ip_forward', '1');
  }

  attach(pod: Pod): Link {
    const number = ++this.#linkCount;
    const [name, address] = [`pod${number}`, `10.244.${Math.floor(number / 250)}.${(number % 250) + 1}`];
    ip([
      `netns add ${name}`,
      `link add ${name} type veth peer name eth0 netns ${name}`,
      `address add ${NODE_ADDRESS}/32 dev ${name}`,
      `link set ${name} up`,
      `route add ${address}/32 dev ${name}`,
    ]);
    ip(
      [
        'link set lo up',
        'link set eth0 up',
        `address add ${address}/32 dev eth0`,
        `route add default via ${NODE_ADDRESS} dev eth0 onlink`,
      ],
      name,
    );
    this.#pods.set(address, pod);
    this.#enforce();
    return { address, name };
  }

  detach({ address, name }: Link): void {
    ip([`link delete ${name}`, `netns delete ${name}`]);
    this.#pods.delete(address);
    this.#enforce();
  }

  #enforce(): void {
    const ruleset = rulesetOf(this.#api, this.#pods);
    if (ruleset !== this.#ruleset) execFileSync('nft', ['-f', '-'], { input: ruleset });
    this.#ruleset = ruleset;
  }
}

function ip(commands: readonly string[], namespace?: string): void {
  execFileSync('ip', [...(namespace === undefined ? [] : ['-n', namespace]), '-batch', '-'], {
    input: commands.join('\n'),
  });
}
