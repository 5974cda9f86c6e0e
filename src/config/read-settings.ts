import * as z from 'zod';
import { closest } from '../base/did-you-mean.ts';
import { SeqError, show } from '../base/errors.ts';
import type { ConfigDocument, ConfigProblem, KeyPath } from './document.ts';
import { type ConfigKey, keysOf } from './keys.ts';
import { NODE_ROLES, type NodeRole } from './ports.ts';
import type { ConfigRule } from './rules.ts';

/**
 * Reads the file's role. If `role` is missing or invalid, guesses it from the other keys so that their problems can be
 * reported too. The role is `undefined` if the keys fit several roles equally.
 */
export function findRole(
  raw: unknown,
  document: ConfigDocument,
  schemas: Readonly<Record<NodeRole, z.ZodObject>>,
): { readonly role: NodeRole | undefined; readonly problems: readonly ConfigProblem[] } {
  const settings = new Map(typeof raw === 'object' && raw !== null ? Object.entries(raw) : []);
  const declared = settings.get('role');
  const role = NODE_ROLES.find((each) => each === declared);
  if (role !== undefined) return { role, problems: [] };
  const problem = document.problem(
    ['role'],
    `must be 'store', 'alloc' or 'gateway', got ${declared === undefined ? 'nothing' : show(declared)}`,
  );
  const countKeysOf = (each: NodeRole): number =>
    keysOf(schemas[each]).filter(({ name }) => [...settings.keys()].some((key) => isSameKey(key, name))).length;
  const most = Math.max(...NODE_ROLES.map(countKeysOf));
  const [best, rival] = NODE_ROLES.filter((each) => countKeysOf(each) === most);
  const guess = rival === undefined ? best : undefined;
  // A misspelling such as 'Role' is reported later as an unknown key, with a suggestion.
  const isMisspelt =
    guess !== undefined && declared === undefined && [...settings.keys()].some((key) => isSameKey(key, 'role'));
  return { role: guess, problems: isMisspelt ? [] : [problem] };
}

/**
 * Parses each key, then checks the rules that span several keys, so that all problems are reported at once. `settings`
 * is `undefined` if there is any problem.
 */
export function readSettings<Schema extends z.ZodObject>(
  { schema, rules }: { readonly schema: Schema; readonly rules: readonly ConfigRule<z.infer<Schema>>[] },
  raw: unknown,
  document: ConfigDocument,
): { readonly settings: z.infer<Schema> | undefined; readonly problems: readonly ConfigProblem[] } {
  const parsed = schema.safeParse(raw);
  // findRole() has already reported problems with the role.
  const issues = (parsed.error?.issues ?? []).filter(({ path }) => path[0] !== 'role');
  const invalidKeys = new Set(issues.map(({ path }) => String(path[0])));
  const settings = parsed.data ?? parseValidKeys(schema, raw);
  const ruleProblems = rules.flatMap((rule) => {
    try {
      rule(settings, invalidKeys);
      return [];
    } catch (cause) {
      if (!(cause instanceof SeqError)) throw cause;
      return [ruleProblem(cause.message, schema, document)];
    }
  });
  const problems = [...issues.flatMap((issue) => problemsOf(issue, schema, document)), ...ruleProblems];
  return { settings: problems.length === 0 ? parsed.data : undefined, problems };
}

/** Parses each key separately. Invalid keys become `undefined`. */
function parseValidKeys<Schema extends z.ZodObject>(schema: Schema, raw: unknown): z.infer<Schema> {
  const given = new Map(Object.entries(raw ?? {}));
  const values = Object.entries(schema.shape).map(([name, of]) => [name, z.safeParse(of, given.get(name)).data]);
  // The cast is safe because a rule is skipped if a key that it needs is invalid.
  return Object.fromEntries(values) as z.infer<Schema>;
}

/** Converts a schema issue to problems with line numbers. Each unknown key becomes a separate problem. */
function problemsOf(issue: z.core.$ZodIssue, schema: z.ZodObject, document: ConfigDocument): ConfigProblem[] {
  const path = issue.path.map((step) => (typeof step === 'symbol' ? String(step) : step));
  if (issue.code === 'invalid_type' && issue.expected === 'object')
    return [document.problem(path, 'must have keys of its own, indented below it')];
  if (issue.code !== 'unrecognized_keys') return [document.problem(path, issue.message)];
  return issue.keys.map((key) => ({
    ...document.problem(
      [...path, key],
      `unknown key '${key}'${keySuggestion(schema, path, key)}; unknown keys are refused so that typos are noticed`,
    ),
    key: path.join('.'),
  }));
}

/** Converts a rule's message to a problem. The message begins with the key whose line is reported. */
function ruleProblem(message: string, schema: z.ZodObject, document: ConfigDocument): ConfigProblem {
  const [, word = '', rest = ''] = /^([A-Za-z]+)\b:?\s*(.*)$/s.exec(message) ?? [];
  const isKey = keysOf(schema).some(({ name }) => name === word);
  return isKey ? document.problem([word], rest) : document.problem([], message);
}

/** Returns a suffix such as "; did you mean lease?", or '' if no key under `path` resembles the unknown key. */
function keySuggestion(schema: z.ZodObject, path: KeyPath, unknown: string): string {
  const names = keysAt(schema, path).map(({ name }) => name);
  const guess = names.find((name) => isSameKey(name, unknown)) ?? closest(unknown, names);
  return guess === undefined ? '' : `; did you mean ${guess}?`;
}

/** Compares keys ignoring case and separators: `dataDir`, `DataDir`, `data_dir` and `DATA-DIR` are the same. */
function isSameKey(one: string, other: string): boolean {
  const [bare, otherBare] = [one, other].map((name) => name.replaceAll(/[-_ ]/g, '').toLowerCase());
  return bare === otherBare;
}

function keysAt(schema: z.ZodObject, path: KeyPath): readonly ConfigKey[] {
  return path.reduce<readonly ConfigKey[]>((keys, step) => {
    // The index of a list leads to the same keys as the list itself.
    return typeof step === 'number' ? keys : (keys.find(({ name }) => name === step)?.below ?? []);
  }, keysOf(schema));
}
