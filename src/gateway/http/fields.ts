import { invalid, SeqError, show } from '../../base/errors.ts';
import { SECTIONS_MAX } from '../../model/geometry.ts';
import { parseCount, parseFloor, parseUid, SEQ_MAX, type Uid, UID_MAX } from '../../model/ids.ts';
import { KEY_BYTES_MAX, parseKey } from '../../model/keys.ts';
import {
  BATCH_ITEMS_MAX,
  RANGE_COUNT_MAX,
  RESERVATION_ID_BYTES_MAX,
  STABLE_WAIT_MAX_MS,
} from '../../model/operation.ts';
import { GATEWAY_LIMITS, ROUTES_PER_PAGE_MAX, UIDS_PER_BODY_MAX } from './limits.ts';

/** JSON Schema in the dialect of OpenAPI 3.1. */
export type JsonSchema = Readonly<Record<string, unknown>>;

/** A request field with its documentation and its parser. */
export interface Field<Value> {
  readonly doc: string;
  readonly schema: JsonSchema;
  readonly isRequired: boolean;
  /** `raw` is a JSON value, a string from the path or query, or `undefined` if absent. Throws INVALID_ARGUMENT. */
  readonly parse: (raw: unknown) => Value;
}

export type Fields = Readonly<Record<string, Field<unknown>>>;

export const NO_FIELDS = {} as const satisfies Fields;

/** The parsed values of a set of fields. */
export type ValuesOf<Of extends Fields> = {
  readonly [Key in keyof Of]: Of[Key] extends Field<infer Value> ? Value : never;
};

/** 64-bit numbers are decimal strings, because most JSON parsers lose precision above 2^53. */
const DECIMAL = /^(0|-?[1-9]\d{0,39})$/;
/** The patterns only bound the number of digits. The parsers check the exact range. */
const SEQ_PATTERN = '^(0|[1-9]\\d{0,18})$';
const UID_PATTERN = '^(0|[1-9]\\d{0,19})$';

export const UID_SCHEMA: JsonSchema = {
  type: 'string',
  pattern: UID_PATTERN,
  description: `A decimal number in [0, ${UID_MAX}].`,
};
export const SEQ_SCHEMA: JsonSchema = {
  type: 'string',
  pattern: SEQ_PATTERN,
  description: `A decimal number in [0, ${SEQ_MAX}].`,
};
export const KEY_SCHEMA: JsonSchema = { type: 'string', minLength: 1, maxLength: KEY_BYTES_MAX };
export const COUNT_SCHEMA: JsonSchema = { type: 'integer', minimum: 0 };
export const TOKEN_SCHEMA: JsonSchema = { type: 'string', pattern: '^[1-9]\\d{0,19}$' };
const POSITIVE_SEQ_SCHEMA: JsonSchema = { type: 'string', pattern: '^[1-9]\\d{0,18}$' };

export const uidField: Field<Uid> = {
  doc: 'The user ID.',
  schema: UID_SCHEMA,
  isRequired: true,
  parse: (raw) => parseUid(decimal(raw, 'uid')),
};

export const keyField: Field<string> = {
  doc:
    `Any well-formed text of 1 to ${KEY_BYTES_MAX} bytes in UTF-8. ` +
    'It is not normalized, and the key "42" is not the uid 42.',
  schema: KEY_SCHEMA,
  isRequired: true,
  parse: parseKey,
};

export const countField = optionalField(1, {
  doc: 'How many consecutive numbers to allocate, from `first` to `last`. Default 1.',
  schema: { type: 'integer', minimum: 1, maximum: RANGE_COUNT_MAX },
  parse: (raw) => parseCount(raw, RANGE_COUNT_MAX),
});

export const floorField = optionalField(0n, {
  doc:
    'The highest number that the caller has stored for the counter. ' +
    'The call returns a larger number (for `current`, at least this one) or fails.',
  schema: SEQ_SCHEMA,
  parse: (raw) => {
    const floor = BigInt(decimal(raw, 'floor'));
    if (floor < 0n) throw invalid(`floor must be in [0, ${SEQ_MAX}], got ${floor}`);
    return parseFloor(floor);
  },
});

export const toField: Field<bigint> = {
  doc: 'The new value of the counter, by default at most 2^40 above the current one.',
  schema: POSITIVE_SEQ_SCHEMA,
  isRequired: true,
  parse: (raw) => parseSeqFrom(1n, raw, 'to'),
};

export const idField: Field<string> = {
  doc: `Names the reservation: 1 to ${RESERVATION_ID_BYTES_MAX} bytes that no other write uses, such as a random UUID.`,
  schema: { type: 'string', minLength: 1, maxLength: RESERVATION_ID_BYTES_MAX },
  isRequired: true,
  parse: (raw) => {
    if (
      typeof raw !== 'string' ||
      raw === '' ||
      Buffer.byteLength(raw) > RESERVATION_ID_BYTES_MAX ||
      /\p{Surrogate}/u.test(raw)
    )
      throw invalid(
        `id must be well-formed text of 1 to ${RESERVATION_ID_BYTES_MAX} bytes, such as a UUID, got ${show(raw)}`,
      );
    return raw;
  },
};

export const storedSeqField = optionalField<bigint | undefined>(undefined, {
  doc:
    'The number that `reserve` returned. Always send it: ' +
    'if a retry has reserved another number, that one stays open and the outcome is `unknown`.',
  schema: POSITIVE_SEQ_SCHEMA,
  parse: (raw) => parseSeqFrom(1n, raw, 'seq'),
});

export const cancelField = optionalField<boolean | undefined>(undefined, {
  doc:
    'If true, no record was or will be stored under this `id`. ' +
    'Never cancel an id that another attempt may still be using.',
  schema: { type: 'boolean' },
  parse: (raw) => parseBoolean(raw, 'cancel'),
});

export const tokenField = optionalField<bigint | undefined>(undefined, {
  doc: 'The `token` of an earlier response. The wait then also ends when the token differs.',
  schema: TOKEN_SCHEMA,
  parse: (raw) => {
    const token = BigInt(decimal(raw, 'token'));
    if (token < 1n || token > UID_MAX)
      throw invalid(`token must be that of an earlier response, in [1, 2^64-1], got ${token}`);
    return token;
  },
});

export const afterField = optionalField(0n, {
  doc:
    'The cursor of the reader: a stable number that it got earlier, ' +
    'never the highest number that it read. Default "0".',
  schema: SEQ_SCHEMA,
  parse: (raw) => parseSeqFrom(0n, raw, 'after'),
});

export const waitMsField = optionalField(0, {
  doc:
    'How long to wait while the stable number is unknown or not above `after`. ' +
    'The wait does not count towards the timeout. Default 0.',
  schema: { type: 'integer', minimum: 0, maximum: STABLE_WAIT_MAX_MS },
  parse: (raw) => {
    if (typeof raw !== 'number' || !Number.isInteger(raw) || raw < 0 || raw > STABLE_WAIT_MAX_MS)
      throw invalid(`waitMs must be a whole number in [0, ${STABLE_WAIT_MAX_MS}], got ${show(raw)}`);
    return raw;
  },
});

const STRICT_DOC =
  'If true, a quorum of stores confirms ownership after the request arrives, ' +
  'so that ordering does not depend on clocks.';

export const strictField = optionalField<boolean | undefined>(undefined, {
  doc: STRICT_DOC,
  schema: { type: 'boolean' },
  parse: (raw) => parseBoolean(raw, 'strict'),
});

/** `strict` as a query parameter, where every value is a string. */
export const strictQueryField = optionalField<boolean | undefined>(undefined, {
  doc: STRICT_DOC,
  schema: { type: 'boolean' },
  parse: (raw) => {
    if (raw !== 'true' && raw !== 'false') throw invalid(`strict must be true or false, got ${show(raw)}`);
    return raw === 'true';
  },
});

export const uidsField: Field<readonly Uid[]> = {
  doc: 'The user IDs; duplicates are allowed.',
  schema: { type: 'array', minItems: 1, maxItems: UIDS_PER_BODY_MAX, items: uidField.schema },
  isRequired: true,
  parse: (raw) => {
    if (!Array.isArray(raw)) throw invalid(`uids must be an array, got ${show(raw)}`);
    if (raw.length < 1 || raw.length > UIDS_PER_BODY_MAX)
      throw invalid(`uids must be 1 to ${UIDS_PER_BODY_MAX}, got ${raw.length}`);
    return raw.map((one, at) => parseUid(decimal(one, `uids[${at}]`)));
  },
};

export const keysField: Field<readonly string[]> = {
  doc: `The keys; duplicates are allowed. The whole body must have at most ${GATEWAY_LIMITS.bodyBytesMax} bytes.`,
  schema: { type: 'array', minItems: 1, maxItems: UIDS_PER_BODY_MAX, items: KEY_SCHEMA },
  isRequired: true,
  parse: (raw) => {
    if (!Array.isArray(raw)) throw invalid(`keys must be an array, got ${show(raw)}`);
    if (raw.length === 0 || raw.length > UIDS_PER_BODY_MAX)
      throw invalid(`keys must be 1 to ${UIDS_PER_BODY_MAX}, got ${raw.length}`);
    return parseEach(raw, 'keys', parseKey);
  },
};

/** A list of objects that each have these fields and either `uid` or `key`, which is parsed into `counter`. */
export function itemsField(fields: Fields): Field<readonly object[]> {
  const byUid = { uid: uidField, ...fields };
  const byKey = { key: keyField, ...fields };
  const parseItem = (raw: unknown): object => {
    if (typeof raw !== 'object' || raw === null || 'uid' in raw === 'key' in raw)
      throw invalid(`an item must have either uid or key, got ${show(raw)}`);
    const { uid, key, ...values } = readFields<Fields>('uid' in raw ? byUid : byKey, { ...raw }, 'the item');
    return { counter: uid ?? key, ...values };
  };
  return {
    doc: `One item for each counter. The whole body must have at most ${GATEWAY_LIMITS.bodyBytesMax} bytes.`,
    schema: {
      type: 'array',
      minItems: 1,
      maxItems: BATCH_ITEMS_MAX,
      items: { oneOf: [schemaOf(byUid), schemaOf(byKey)] },
    },
    isRequired: true,
    parse: (raw) => {
      if (!Array.isArray(raw)) throw invalid(`items must be an array, got ${show(raw)}`);
      if (raw.length === 0 || raw.length > BATCH_ITEMS_MAX)
        throw invalid(`items must be 1 to ${BATCH_ITEMS_MAX}, got ${raw.length}`);
      return parseEach(raw, 'items', parseItem);
    },
  };
}

export const fromSectionField = optionalField(0, {
  doc: 'The first section to return. Default 0.',
  schema: { type: 'integer', minimum: 0, maximum: SECTIONS_MAX },
  parse: (raw) => parseInteger(raw, { what: 'fromSection', min: 0, max: SECTIONS_MAX }),
});

export const limitField = optionalField(ROUTES_PER_PAGE_MAX, {
  doc: `The maximum number of entries. Default ${ROUTES_PER_PAGE_MAX}.`,
  schema: { type: 'integer', minimum: 1, maximum: ROUTES_PER_PAGE_MAX },
  parse: (raw) => parseInteger(raw, { what: 'limit', min: 1, max: ROUTES_PER_PAGE_MAX }),
});

/** Returns the schema of an object with exactly these properties, all required except those in `optional`. */
export function objectSchema(
  properties: Readonly<Record<string, JsonSchema>>,
  optional: readonly string[] = [],
): JsonSchema {
  const required = Object.keys(properties).filter((key) => !optional.includes(key));
  return { type: 'object', properties, required, additionalProperties: false };
}

/** Returns the schema of an object with these fields. */
export function schemaOf(fields: Fields): JsonSchema {
  const optional = Object.entries(fields).flatMap(([key, { isRequired }]) => (isRequired ? [] : [key]));
  return objectSchema(
    Object.fromEntries(Object.entries(fields).map(([key, { doc, schema }]) => [key, { ...schema, description: doc }])),
    optional,
  );
}

/**
 * Parses the fields of a request into `values`. Rejects unknown keys, so that a misspelt key is not silently ignored.
 */
export function readFields<Of extends Fields>(
  fields: Of,
  raw: Readonly<Record<string, unknown>>,
  what: string,
  values: Record<string, unknown> = {},
): ValuesOf<Of> {
  for (const key of Object.keys(raw)) {
    if (!Object.hasOwn(fields, key))
      throw invalid(`${what} has an unknown key ${show(key)}; known are: ${Object.keys(fields).join(', ') || 'none'}`);
  }
  for (const key in fields) values[key] = fields[key]?.parse(Object.hasOwn(raw, key) ? raw[key] : undefined);
  return values as ValuesOf<Of>;
}

/** A field that is absent has the value `fallback`. */
function optionalField<Value>(fallback: Value, field: Omit<Field<Value>, 'isRequired'>): Field<Value> {
  return { ...field, isRequired: false, parse: (raw) => (raw === undefined ? fallback : field.parse(raw)) };
}

/** Parses an integer query parameter. */
function parseInteger(
  raw: unknown,
  { what, min, max }: { readonly what: string; readonly min: number; readonly max: number },
): number {
  const value = typeof raw === 'string' && /^\d{1,15}$/.test(raw) ? Number(raw) : Number.NaN;
  if (!(value >= min && value <= max))
    throw invalid(`${what} must be a whole number in [${min}, ${max}], got ${show(raw)}`);
  return value;
}

function parseBoolean(raw: unknown, what: string): boolean {
  if (typeof raw !== 'boolean') throw invalid(`${what} must be true or false, got ${show(raw)}`);
  return raw;
}

/** An error names the index of its item. */
function parseEach<Value>(items: readonly unknown[], what: string, parse: (raw: unknown) => Value): Value[] {
  return items.map((raw, index) => {
    try {
      return parse(raw);
    } catch (error) {
      throw SeqError.is(error) ? error.with({ message: `${what}[${index}]: ${error.message}` }) : error;
    }
  });
}

function parseSeqFrom(min: bigint, raw: unknown, what: string): bigint {
  const seq = BigInt(decimal(raw, what));
  if (seq < min || seq > SEQ_MAX) throw invalid(`${what} must be in [${min}, ${SEQ_MAX}], got ${seq}`);
  return seq;
}

function decimal(raw: unknown, what: string): string {
  if (typeof raw !== 'string' || !DECIMAL.test(raw))
    throw invalid(`${what} must be a decimal number as text, such as "42" (no leading zero), got ${show(raw)}`);
  return raw;
}
