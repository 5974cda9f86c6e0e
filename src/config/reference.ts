import { formatDuration } from '../base/duration.ts';
import type { NodeConfig } from './config.ts';
import type { ConfigDocument, KeyPath } from './document.ts';
import { type ConfigKey, keysOf } from './keys.ts';
import { NODE_ROLES, type NodeRole } from './ports.ts';
import { CONFIG_SCHEMAS } from './schema.ts';

/** The effective value of one setting. */
export interface Setting {
  /** A dotted path such as `geometry.lastUid`. */
  readonly key: string;
  /** The value in config file notation. `undefined` if the setting has no value. */
  readonly value: unknown;
  readonly origin: 'file' | 'env' | 'default' | 'derived';
  /** The line in the config file, if the file sets the value. */
  readonly line: number | undefined;
}

/** The placeholder for a hidden value. */
export const REDACTED = '(redacted)';
/** Matches keys whose value is itself a secret. A key that names a file of secrets counts as a path. */
const SECRET = /secret|password|passphrase|token$|credential/i;

type ConfigJsonSchema = Readonly<Record<string, unknown>>;

/**
 * The JSON Schema of each key type, for editors. Duration ranges and rules that span keys are checked only at load
 * time.
 */
const TYPES: Readonly<Record<string, ConfigJsonSchema>> = {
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

/** Lists every setting of a valid file in schema order. Secrets are always hidden; `isRedacted` also hides paths. */
export function settingsOf(
  config: NodeConfig,
  document: ConfigDocument,
  { isRedacted }: { readonly isRedacted: boolean },
): Setting[] {
  const found = document.read();
  const raw = 'raw' in found ? found.raw : undefined;
  const settings = keysOf(CONFIG_SCHEMAS[config.role]).flatMap((key) => settingsUnder(key, [key.name], raw, document));
  return settings.map(({ setting, type }) => {
    const effective = setting.value === undefined ? withDerivedValue(setting, config) : setting;
    return { ...effective, value: redact(effective.value, effective.key, type, isRedacted) };
  });
}

/** Builds the JSON Schema (draft 2020-12) for the config file of one role, or of all if `role` is `undefined`. */
export function configJsonSchema(role: NodeRole | undefined): ConfigJsonSchema {
  const head = {
    $schema: 'https://json-schema.org/draft/2020-12/schema',
    title: `seqsvr config file${role === undefined ? '' : `, role ${role}`}`,
  };
  return role === undefined ? { ...head, oneOf: NODE_ROLES.map(schemaOf) } : { ...head, ...schemaOf(role) };
}

/** `name` is the last part of a dotted key. */
export function isSecret(name: string): boolean {
  return SECRET.test(name);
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
    // An omitted block without defaults gets one row. Any other block gets a row for each nested key.
    if (value === undefined && key.fallback === undefined)
      return [{ setting: settingOf(path, undefined, document), type: key.type }];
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
  const setting = isInFile
    ? settingOf(path, value, document)
    : { ...settingOf(path, undefined, document), value: key.fallback ?? undefined };
  return [{ setting, type: key.type }];
}

function settingOf(path: KeyPath, value: unknown, document: ConfigDocument): Setting {
  const key = path.join('.');
  if (value === undefined) return { key, value, origin: 'default', line: undefined };
  return { key, value, origin: 'file', line: document.lineOf(path) };
}

/** Fills in an omitted setting whose value is derived from other keys. */
function withDerivedValue(setting: Setting, config: NodeConfig): Setting {
  const value = {
    advertise: config.role === 'store' ? config.advertise : (config.advertise ?? config.listen),
    peerAdvertise: config.role === 'store' ? config.peerAdvertise : undefined,
    lease: config.role === 'store' ? formatDuration(config.lease.leaseMs) : undefined,
  }[setting.key];
  return value === undefined ? setting : { ...setting, value, origin: 'derived' };
}

function redact(value: unknown, key: string, type: string, isRedacted: boolean): unknown {
  if (value === undefined) return undefined;
  const isHidden = isSecret(key.split('.').at(-1) ?? '') || (isRedacted && type === 'path');
  return isHidden ? REDACTED : value;
}

function valueAt(raw: unknown, path: KeyPath): unknown {
  return path.reduce<unknown>(
    (at, step) => (typeof at === 'object' && at !== null ? new Map(Object.entries(at)).get(String(step)) : undefined),
    raw,
  );
}

function schemaOf(role: NodeRole): ConfigJsonSchema {
  return objectOf(keysOf(CONFIG_SCHEMAS[role]));
}

function objectOf(keys: readonly ConfigKey[]): ConfigJsonSchema {
  const required = keys.filter(({ isRequired }) => isRequired).map(({ name }) => name);
  return {
    type: 'object',
    properties: Object.fromEntries(keys.map((key) => [key.name, propertyOf(key)])),
    ...(required.length > 0 ? { required } : {}),
    additionalProperties: false,
  };
}

function propertyOf(key: ConfigKey): ConfigJsonSchema {
  const { description, fallback, range } = key;
  const text = [description, range === '' ? '' : `Allowed: ${range}.`].filter((part) => part !== '').join(' ');
  const hasDefault = fallback !== undefined && fallback !== null && typeof fallback !== 'object';
  return {
    ...typeOf(key),
    ...(text === '' ? {} : { description: text }),
    ...(hasDefault ? { default: fallback } : {}),
  };
}

function typeOf({ type, below, item, only, range, isBig, fallback }: ConfigKey): ConfigJsonSchema {
  if (type === 'keys') return objectOf(below);
  if (type === 'literal') return { const: only };
  if (type === 'list') return { type: 'array', items: item === undefined ? {} : typeOf(item) };
  if (type === 'whole number')
    return isBig
      ? { anyOf: [{ type: 'integer' }, { type: 'string', pattern: '^[0-9]{1,40}$' }] }
      : { type: 'integer', ...boundsOf(range) };
  // Editors accept any value for an unlisted type; it is still checked at load time.
  const known = TYPES[type] ?? {};
  return fallback === '' ? { anyOf: [known, { const: '' }] } : known;
}

function boundsOf(range: string): ConfigJsonSchema {
  const [, minimum, maximum] = /^(\d+) to (\d+)$/.exec(range) ?? [];
  return minimum === undefined ? {} : { minimum: Number(minimum), maximum: Number(maximum) };
}
