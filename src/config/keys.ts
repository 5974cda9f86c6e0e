import { z } from 'zod';
import { closest } from '../base/did-you-mean.js';
import { SeqError, show } from '../base/errors.js';
import type { ConfigDocument, ConfigProblem, KeyPath } from './document.js';
import type { Kind } from './fields.js';
import type { Rule } from './rules.js';

/** One key of a config file, as its schema says it. */
export interface ConfigKey {
  readonly name: string;
  readonly description: string;
  /** As `Kind` has it; 'keys' and 'list' have more below. */
  readonly type: string;
  /** As `Kind` has it; '' where the type says it all. */
  readonly range: string;
  /** Whole numbers that may stand in quotes, for they can be larger than JSON holds exactly. */
  readonly isBig: boolean;
  readonly isRequired: boolean;
  /** What the file is taken to say when it says nothing. Undefined or null: nothing. */
  readonly fallback: unknown;
  /** Of 'keys' and of a list of keys. */
  readonly below: readonly ConfigKey[];
  /** Of a list. */
  readonly item: ConfigKey | undefined;
  /** The only value, of a key that has but one. */
  readonly only: unknown;
}

/** Every key of an object's schema, in its order. */
export function keysOf(schema: z.ZodObject): ConfigKey[] {
  return Object.entries(schema.shape).map(([name, of]) => keyOf(name, of));
}

/** "; did you mean lease?", or nothing when no key at that place is close to the one that is unknown. */
export function meantKey(schema: z.ZodObject, path: KeyPath, unknown: string): string {
  const names = keysAt(schema, path).map(({ name }) => name);
  const meant = names.find((name) => isSameKey(name, unknown)) ?? closest(unknown, names);
  return meant === undefined ? '' : `; did you mean ${meant}?`;
}

/** The same words, however they are joined: `dataDir`, `DataDir`, `data_dir`, `DATA-DIR`. */
export function isSameKey(one: string, other: string): boolean {
  const [bare, otherBare] = [one, other].map((name) => name.replaceAll(/[-_ ]/g, '').toLowerCase());
  return bare === otherBare;
}

function keysAt(schema: z.ZodObject, path: KeyPath): readonly ConfigKey[] {
  return path.reduce<readonly ConfigKey[]>((keys, step) => {
    // The index of a list leads to the same keys as the list itself.
    return typeof step === 'number' ? keys : (keys.find(({ name }) => name === step)?.below ?? []);
  }, keysOf(schema));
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

function metaOf(schema: z.ZodType): Partial<Kind> {
  // Every field of config-fields.ts puts its Kind there.
  const meta: Readonly<Record<string, unknown>> = schema.meta() ?? {};
  return meta;
}

/** What is inside of .optional() and .prefault(), and what these and .describe() said. */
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

const ROLES = ['store', 'alloc'] as const;
type Role = (typeof ROLES)[number];

/**
 * What the file is for, and what is wrong with how it says so. A file that says it wrongly is taken for what most of its keys belong to, so
 * that its other problems can be told as well. Undefined: nobody can tell.
 */
export function findRole(
  raw: unknown,
  document: ConfigDocument,
  schemas: Readonly<Record<Role, z.ZodObject>>,
): { readonly role: Role | undefined; readonly problems: readonly ConfigProblem[] } {
  const settings = new Map(typeof raw === 'object' && raw !== null ? Object.entries(raw) : []);
  const said = settings.get('role');
  const role = ROLES.find((each) => each === said);
  if (role !== undefined) return { role, problems: [] };
  const problem = document.problem(['role'], `must be 'store' or 'alloc', got ${said === undefined ? 'nothing' : show(said)}`);
  const knownTo = (each: Role): number => keysOf(schemas[each]).filter(({ name }) => [...settings.keys()].some((key) => isSameKey(key, name))).length;
  const [stores, allocs] = [knownTo('store'), knownTo('alloc')];
  const meant = stores === allocs ? undefined : stores > allocs ? 'store' : 'alloc';
  // 'Role' is told as an unknown key, with the one that was meant.
  const isMisspelt = meant !== undefined && said === undefined && [...settings.keys()].some((key) => isSameKey(key, 'role'));
  return { role: meant, problems: isMisspelt ? [] : [problem] };
}

/** Reads every key by itself, and then holds the rules that tie them together: all problems at once. `settings`: undefined when there is one. */
export function readSettings<Schema extends z.ZodObject>(
  { schema, rules }: { readonly schema: Schema; readonly rules: readonly Rule<z.infer<Schema>>[] },
  raw: unknown,
  document: ConfigDocument,
): { readonly settings: z.infer<Schema> | undefined; readonly problems: readonly ConfigProblem[] } {
  const parsed = schema.safeParse(raw);
  // findRole() has said what is wrong with the role.
  const issues = (parsed.error?.issues ?? []).filter(({ path }) => path[0] !== 'role');
  const unread = new Set(issues.map(({ path }) => String(path[0])));
  const settings = parsed.data ?? readable(schema, raw);
  const broken = rules.flatMap((rule) => {
    try {
      rule(settings, unread);
      return [];
    } catch (cause) {
      if (!(cause instanceof SeqError)) throw cause;
      return [ruleProblem(cause.message, schema, document)];
    }
  });
  const problems = [...issues.flatMap((issue) => problemsOf(issue, schema, document)), ...broken];
  return { settings: problems.length === 0 ? parsed.data : undefined, problems };
}

/** The keys whose values are good by themselves. */
function readable<Schema extends z.ZodObject>(schema: Schema, raw: unknown): z.infer<Schema> {
  const given = new Map(Object.entries(raw ?? {}));
  const values = Object.entries(schema.shape).map(([name, of]) => [name, z.safeParse(of, given.get(name)).data]);
  // Rules look at no key that is missing here: they are told which ones could not be read.
  return Object.fromEntries(values) as z.infer<Schema>;
}

/** What a schema has against a file, with the lines: one problem for each unknown key, one for every other issue. */
function problemsOf(issue: z.core.$ZodIssue, schema: z.ZodObject, document: ConfigDocument): ConfigProblem[] {
  const path = issue.path.map((step) => (typeof step === 'symbol' ? String(step) : step));
  if (issue.code === 'invalid_type' && issue.expected === 'object') return [document.problem(path, 'must have keys of its own, indented below it')];
  if (issue.code !== 'unrecognized_keys') return [document.problem(path, issue.message)];
  return issue.keys.map((key) => ({
    ...document.problem([...path, key], `unknown key '${key}'${meantKey(schema, path, key)}; a misspelt key would change nothing, so it is refused`),
    key: path.join('.'),
  }));
}

/** What a rule that ties several keys together says: its message begins with the key to look at first. */
function ruleProblem(message: string, schema: z.ZodObject, document: ConfigDocument): ConfigProblem {
  const [, word = '', rest = ''] = /^([A-Za-z]+)\b:?\s*(.*)$/s.exec(message) ?? [];
  const isKey = keysOf(schema).some(({ name }) => name === word);
  return isKey ? document.problem([word], rest) : document.problem([], message);
}

/** Runs a check that knows nothing of config files; what it refuses names `key`. */
export function underKey(key: string, check: () => void): void {
  try {
    check();
  } catch (cause) {
    if (!(cause instanceof SeqError)) throw cause;
    throw cause.with({ message: `${key}: ${cause.message}` });
  }
}
