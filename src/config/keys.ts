import * as z from 'zod';
import type { Kind } from './fields.ts';

/** The description of one config key, extracted from its schema. */
export interface ConfigKey {
  readonly name: string;
  readonly description: string;
  /** The type of the key's `Kind`, or 'literal', 'keys' or 'list'. The last two can have nested keys. */
  readonly type: string;
  /** The range of the key's `Kind`, or '' if it has none. */
  readonly range: string;
  /** The value is a whole number that may need quotes because JSON cannot represent it exactly. */
  readonly isBig: boolean;
  readonly isRequired: boolean;
  /** The default value. `undefined` or `null` if there is none. */
  readonly fallback: unknown;
  /** The nested keys of a block, or of each item in a list of blocks. */
  readonly below: readonly ConfigKey[];
  /** The item type of a list. */
  readonly item: ConfigKey | undefined;
  /** The only allowed value of a literal key. */
  readonly only: unknown;
}

/** Lists the keys of an object schema in declaration order. */
export function keysOf(schema: z.ZodObject): ConfigKey[] {
  return Object.entries(schema.shape).map(([name, of]) => keyOf(name, of));
}

function keyOf(name: string, schema: z.core.$ZodType): ConfigKey {
  const { inner, description, fallback, isRequired } = unwrap(schema);
  const { type = 'any', range = '', isBig = false } = inner instanceof z.ZodType ? metaOf(inner) : {};
  const rest = { name, description, fallback, isRequired, range, isBig, below: [], item: undefined, only: undefined };
  if (inner instanceof z.ZodObject) return { ...rest, type: 'keys', below: keysOf(inner) };
  if (inner instanceof z.ZodLiteral) return { ...rest, type: 'literal', only: inner.def.values[0] };
  if (!(inner instanceof z.ZodArray)) return { ...rest, type };
  const item = keyOf('', inner.element);
  return { ...rest, type: 'list', item, below: item.below };
}

/** Strips .optional() and .prefault() from a schema, collecting its default and description. */
function unwrap(schema: z.core.$ZodType) {
  let inner = schema;
  let description = '';
  let fallback: unknown;
  let isRequired = true;
  for (;;) {
    if (inner instanceof z.ZodType && description === '') description = inner.meta()?.description ?? '';
    if (inner instanceof z.ZodPrefault) fallback ??= inner.def.defaultValue;
    else if (!(inner instanceof z.ZodOptional)) return { inner, description, fallback, isRequired };
    isRequired = false;
    inner = inner.def.innerType;
  }
}

function metaOf(schema: z.ZodType): Partial<Kind> {
  // field() in fields.ts stores the Kind as metadata.
  const meta: Readonly<Record<string, unknown>> = schema.meta() ?? {};
  return meta;
}
