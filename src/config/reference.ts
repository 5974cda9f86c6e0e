import { formatDuration } from '../base/duration.js';
import type { NodeConfig } from './config.js';
import type { ConfigDocument, KeyPath } from './document.js';
import { type ConfigKey, keysOf } from './keys.js';
import { CONFIG_SCHEMAS } from './schema.js';

/** One setting as it is in effect. */
export interface Setting {
  /** Dotted: `geometry.lastUid`. */
  readonly key: string;
  /** As a file would say it. Undefined: there is none. */
  readonly value: unknown;
  readonly origin: 'file' | 'env' | 'default' | 'derived';
  /** Of the file. */
  readonly line: number | undefined;
}

/** What is shown in the place of a value that is nobody's business. */
export const REDACTED = '(redacted)';
/** Keys whose value is a secret itself. What only names a file with one in it is a path. */
const SECRET = /secret|password|passphrase|token$|credential/i;

/** Every setting of a file that was found good, in the order of the schema. `isRedacted`: paths are hidden as well as secrets. Pure. */
export function settingsOf(config: NodeConfig, document: ConfigDocument, { isRedacted }: { readonly isRedacted: boolean }): Setting[] {
  const found = document.read();
  const raw = 'raw' in found ? found.raw : undefined;
  const settings = keysOf(CONFIG_SCHEMAS[config.role]).flatMap((key) => settingsUnder(key, [key.name], raw, document));
  return settings.map(({ setting, type }) => {
    const own = setting.value === undefined ? derived(setting, config) : setting;
    return { ...own, value: visible(own.value, own.key, type, isRedacted) };
  });
}

function settingsUnder(
  key: ConfigKey,
  path: KeyPath,
  raw: unknown,
  document: ConfigDocument,
): readonly { readonly setting: Setting; readonly type: string }[] {
  const value = valueAt(raw, path);
  const isObject = typeof value === 'object' && value !== null;
  if (key.type === 'keys') {
    // An optional block that is left out is one line; the keys below one that is there, or that has defaults, are lines of their own.
    if (value === undefined && key.fallback === undefined) return [{ setting: settingOf(path, undefined, document), type: key.type }];
    return key.below.flatMap((below) => settingsUnder(below, [...path, below.name], raw, document));
  }
  if (key.type === 'list' && isObject) {
    const items = Object.entries(value).map(([at]) => [...path, Number(at)]);
    return items.flatMap((at) =>
      key.below.length > 0
        ? key.below.flatMap((below) => settingsUnder(below, [...at, below.name], raw, document))
        : [{ setting: settingOf(at, valueAt(raw, at), document), type: key.item?.type ?? 'any' }],
    );
  }
  const isInFile = value !== undefined && value !== null;
  const setting = isInFile ? settingOf(path, value, document) : { ...settingOf(path, undefined, document), value: key.fallback ?? undefined };
  return [{ setting, type: key.type }];
}

function settingOf(path: KeyPath, value: unknown, document: ConfigDocument): Setting {
  const key = path.join('.');
  if (value === undefined) return { key, value, origin: 'default', line: undefined };
  return { key, value, origin: 'file', line: document.lineOf(path) };
}

/** What the program takes from other keys when a file leaves it out. */
function derived(setting: Setting, config: NodeConfig): Setting {
  const value = {
    advertise: config.role === 'store' ? config.advertise : (config.advertise ?? config.listen),
    peerAdvertise: config.role === 'store' ? config.peerAdvertise : undefined,
    lease: config.role === 'store' ? formatDuration(config.lease.leaseMs) : undefined,
  }[setting.key];
  return value === undefined ? setting : { ...setting, value, origin: 'derived' };
}

/** By the last part of a key. */
export function isSecret(name: string): boolean {
  return SECRET.test(name);
}

function visible(value: unknown, key: string, type: string, isRedacted: boolean): unknown {
  if (value === undefined) return undefined;
  const isHidden = isSecret(key.split('.').at(-1) ?? '') || (isRedacted && type === 'path');
  return isHidden ? REDACTED : value;
}

function valueAt(raw: unknown, path: KeyPath): unknown {
  return path.reduce<unknown>((at, step) => (typeof at === 'object' && at !== null ? new Map(Object.entries(at)).get(String(step)) : undefined), raw);
}

type JsonSchema = Readonly<Record<string, unknown>>;

/** What each type of key looks like to an editor. The program checks more: ranges of durations, and rules that tie keys together. */
const TYPES: Readonly<Record<string, JsonSchema>> = {
  name: { type: 'string', pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$' },
  path: { type: 'string', minLength: 1 },
  'host:port': { type: 'string', pattern: '^.+:[0-9]{1,5}$' },
  duration: { type: 'string', pattern: '^[0-9]{1,12}(\\.[0-9]{1,6})?(ms|s|m|h)$' },
  share: {
    anyOf: [
      { type: 'string', pattern: '^[0-9]{1,7}(\\.[0-9]{1,6})?(%|ppm)$' },
      { type: 'integer', minimum: 0 },
    ],
  },
  'true or false': { type: 'boolean' },
  '32 hex digits': { type: 'string', pattern: '^[0-9A-Fa-f-]{32,36}$' },
};

/** JSON Schema (draft 2020-12) of the config files: of one role, or of either. Pure. */
export function configJsonSchema(role: 'store' | 'alloc' | undefined): JsonSchema {
  const head = { $schema: 'https://json-schema.org/draft/2020-12/schema', title: `seqsvr config file${role === undefined ? '' : `, role ${role}`}` };
  return role === undefined ? { ...head, oneOf: [schemaOf('store'), schemaOf('alloc')] } : { ...head, ...schemaOf(role) };
}

function schemaOf(role: 'store' | 'alloc'): JsonSchema {
  return objectOf(keysOf(CONFIG_SCHEMAS[role]));
}

function objectOf(keys: readonly ConfigKey[]): JsonSchema {
  const required = keys.filter(({ isRequired }) => isRequired).map(({ name }) => name);
  return {
    type: 'object',
    properties: Object.fromEntries(keys.map((key) => [key.name, described(key)])),
    ...(required.length > 0 ? { required } : {}),
    additionalProperties: false,
  };
}

function described(key: ConfigKey): JsonSchema {
  const { description, fallback, range } = key;
  const text = [description, range === '' ? '' : `Takes: ${range}.`].filter((part) => part !== '').join(' ');
  const isSaid = fallback !== undefined && fallback !== null && typeof fallback !== 'object';
  return { ...typeOf(key), ...(text === '' ? {} : { description: text }), ...(isSaid ? { default: fallback } : {}) };
}

function typeOf({ type, below, item, only, range, isBig, fallback }: ConfigKey): JsonSchema {
  if (type === 'keys') return objectOf(below);
  if (type === 'literal') return { const: only };
  if (type === 'list') return { type: 'array', items: item === undefined ? {} : typeOf(item) };
  if (type === 'whole number')
    return isBig ? { anyOf: [{ type: 'integer' }, { type: 'string', pattern: '^[0-9]{1,40}$' }] } : { type: 'integer', ...boundsOf(range) };
  // A type that is not in the table is not refused by an editor: the program has the last word.
  const known = TYPES[type] ?? {};
  return fallback === '' ? { anyOf: [known, { const: '' }] } : known;
}

function boundsOf(range: string): JsonSchema {
  const [, minimum, maximum] = /^(\d+) to (\d+)$/.exec(range) ?? [];
  return minimum === undefined ? {} : { minimum: Number(minimum), maximum: Number(maximum) };
}
