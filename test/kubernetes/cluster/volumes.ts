import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { type Api, keyOf } from './api.ts';
import type { Claim, FileSources, Pod, Volume } from './objects.ts';

export const ZONE_LABEL = 'topology.kubernetes.io/zone';

/**
 * The storage driver. Like a cloud's disk, a volume belongs to the zone of its first pod, and is attached to one node
 * at a time.
 */
export class Volumes {
  readonly #api: Api;
  readonly #folder: string;
  readonly #provisioned = new Set<string>();

  constructor(api: Api, folder: string) {
    this.#api = api;
    this.#folder = folder;
  }

  /** Creates the default StorageClass, and from then on a volume for each claim that the scheduler has placed. */
  async provision(zones: ReadonlyMap<string, string>): Promise<void> {
    await this.#api.send('POST', '/apis/storage.k8s.io/v1/storageclasses', {
      metadata: { name: 'zonal', annotations: { 'storageclass.kubernetes.io/is-default-class': 'true' } },
      provisioner: 'seqsvr.test/folders',
      volumeBindingMode: 'WaitForFirstConsumer',
    });
    this.#api.on('change', () => {
      for (const claim of this.#api.claims.values()) {
        const zone = zones.get(claim.metadata.annotations?.['volume.kubernetes.io/selected-node'] ?? '');
        if (zone !== undefined && !this.#provisioned.has(claim.metadata.uid))
          void this.#create(
            claim,
            [...zones.keys()].filter((node) => zones.get(node) === zone),
          );
      }
    });
  }

  /** The folder that holds a volume of a pod. */
  folderOf({ metadata }: Pod, { name, persistentVolumeClaim }: Volume): string {
    if (persistentVolumeClaim === undefined) return join(this.#folder, metadata.uid, name);
    return join(
      this.#folder,
      this.#api.claims.get(keyOf(metadata.namespace, persistentVolumeClaim.claimName))!.metadata.uid,
    );
  }

  /**
   * Creates or refreshes a pod's volumes. Returns false while one is missing, or is attached to the node of another of
   * the `running` pods.
   */
  mount(pod: Pod, running: readonly Pod[]): boolean {
    const { namespace } = pod.metadata;
    const group = pod.spec.securityContext.fsGroup ?? 0;
    const elsewhere = running.filter(
      (other) => other.metadata.namespace === namespace && other.spec.nodeName !== pod.spec.nodeName,
    );
    const attached = elsewhere
      .flatMap(({ spec }) => spec.volumes ?? [])
      .map((volume) => volume.persistentVolumeClaim?.claimName);
    return (pod.spec.volumes ?? []).every((volume) => {
      const claimName = volume.persistentVolumeClaim?.claimName;
      if (
        claimName !== undefined &&
        (attached.includes(claimName) || !this.#api.claims.has(keyOf(namespace, claimName)))
      )
        return false;
      const folder = this.folderOf(pod, volume);
      if (mkdirSync(folder, { recursive: true }) !== undefined) {
        chownSync(folder, 0, group);
        chmodSync(folder, volume.emptyDir === undefined ? 0o2775 : 0o2777);
      }
      if (claimName !== undefined || volume.emptyDir !== undefined) return true;
      const parts = (volume.projected?.sources ?? [volume]).map((source) => this.#filesOf(namespace, source));
      if (parts.includes(undefined)) return false;
      const mode = (volume.projected ?? volume.configMap ?? volume.secret)?.defaultMode ?? 0o644;
      writeFiles(folder, new Map(parts.flatMap((files) => files ?? [])), mode | 0o440);
      return true;
    });
  }

  #filesOf(namespace: string | undefined, sources: FileSources): [string, Buffer][] | undefined {
    const source = sources.configMap ?? sources.secret;
    if (source === undefined) throw new Error(`the kubelet stand-in cannot mount ${JSON.stringify(sources)}`);
    const [objects, encoding] =
      sources.secret === undefined ? [this.#api.configMaps, 'utf8' as const] : [this.#api.secrets, 'base64' as const];
    const object = objects.get(keyOf(namespace, source.secretName ?? source.name ?? ''));
    const data = object?.data ?? {};
    const wanted = source.items ?? Object.keys(data).map((key) => ({ key, path: key }));
    const found = wanted.filter(({ key }) => key in data);
    if (source.optional !== true && (object === undefined || found.length < wanted.length)) return undefined;
    return found.map(({ key, path }) => [path, Buffer.from(data[key]!, encoding)]);
  }

  async #create({ metadata, spec }: Claim, nodes: readonly string[]): Promise<void> {
    this.#provisioned.add(metadata.uid);
    await this.#api.send('POST', '/api/v1/persistentvolumes', {
      metadata: { name: `pvc-${metadata.uid}` },
      spec: {
        accessModes: spec.accessModes,
        capacity: spec.resources.requests,
        storageClassName: spec.storageClassName,
        claimRef: { namespace: metadata.namespace, name: metadata.name, uid: metadata.uid },
        local: { path: join(this.#folder, metadata.uid) },
        nodeAffinity: {
          required: {
            nodeSelectorTerms: [
              { matchExpressions: [{ key: 'kubernetes.io/hostname', operator: 'In', values: nodes }] },
            ],
          },
        },
      },
    });
  }
}

/** Replaces each changed file in one step, and removes those that are no longer listed. */
function writeFiles(folder: string, files: ReadonlyMap<string, Buffer>, mode: number): void {
  for (const [path, content] of files) {
    const file = join(folder, path);
    if (existsSync(file) && readFileSync(file).equals(content)) continue;
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(`${file}.new`, content, { mode });
    renameSync(`${file}.new`, file);
  }
  for (const entry of readdirSync(folder, { withFileTypes: true }))
    if (entry.isFile() && !files.has(entry.name)) rmSync(join(folder, entry.name));
}
