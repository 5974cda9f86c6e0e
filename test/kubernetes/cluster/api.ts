import { EventEmitter } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { request } from 'node:https';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import type { ApiObject, Claim, DataObject, EndpointSlice, NetworkPolicy, Pod, Service } from './objects.ts';

export interface Credentials {
  readonly server: string;
  readonly ca: string;
  readonly token: string;
}

/**
 * A client of the API server, with a live copy of the objects that a node needs. It emits `change` whenever that copy
 * changes.
 */
export class Api extends EventEmitter {
  readonly pods = new Map<string, Pod>();
  readonly configMaps = new Map<string, DataObject>();
  readonly secrets = new Map<string, DataObject>();
  readonly claims = new Map<string, Claim>();
  readonly services = new Map<string, Service>();
  readonly namespaces = new Map<string, ApiObject>();
  readonly slices = new Map<string, EndpointSlice>();
  readonly policies = new Map<string, NetworkPolicy>();
  readonly #credentials: Credentials;

  constructor(credentials: Credentials) {
    super();
    this.#credentials = credentials;
  }

  /** Keeps the maps current until the process exits. Their keys come from `keyOf`. */
  async watch(): Promise<void> {
    await Promise.all([
      this.#watch('/api/v1/pods', this.pods),
      this.#watch('/api/v1/configmaps', this.configMaps),
      this.#watch('/api/v1/secrets', this.secrets),
      this.#watch('/api/v1/persistentvolumeclaims', this.claims),
      this.#watch('/api/v1/services', this.services),
      this.#watch('/api/v1/namespaces', this.namespaces),
      this.#watch('/apis/discovery.k8s.io/v1/endpointslices', this.slices),
      this.#watch('/apis/networking.k8s.io/v1/networkpolicies', this.policies),
    ]);
  }

  /** Throws unless the status is a success or one of `tolerated`. */
  async send(method: string, path: string, body?: object, tolerated: readonly number[] = []): Promise<void> {
    const response = await this.#open(method, path, body);
    const [status, answer] = [response.statusCode ?? 0, await text(response)];
    if (status >= 300 && !tolerated.includes(status))
      throw new Error(`${method} ${path} answered ${status}: ${answer}`);
  }

  async #watch<Kind extends ApiObject>(path: string, objects: Map<string, Kind>): Promise<void> {
    const response = await this.#open('GET', `${path}?watch=true&resourceVersion=0&timeoutSeconds=86400`);
    createInterface(response).on('line', (line) => {
      const { type, object }: { type: string; object: Kind } = JSON.parse(line);
      if (object.metadata?.uid === undefined) throw new Error(`the watch of ${path} failed: ${line}`);
      const key = keyOf(object.metadata.namespace, object.metadata.name);
      if (type === 'DELETED') objects.delete(key);
      else objects.set(key, object);
      this.emit('change');
    });
  }

  #open(method: string, path: string, body?: object): Promise<IncomingMessage> {
    const { server, ca, token } = this.#credentials;
    const payload = body === undefined ? '' : JSON.stringify(body);
    const headers = {
      authorization: `Bearer ${token}`,
      'content-type': method === 'PATCH' ? 'application/strategic-merge-patch+json' : 'application/json',
      'content-length': Buffer.byteLength(payload),
    };
    return new Promise(
      (resolve, reject) =>
        void request(server + path, { method, ca, headers }, resolve)
          .on('error', reject)
          .end(payload),
    );
  }
}

export function keyOf(namespace: string | undefined, name: string): string {
  return `${namespace ?? ''}/${name}`;
}
