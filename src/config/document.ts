import {
  CST,
  type Document,
  type ErrorCode,
  isAlias,
  isMap,
  isNode,
  isScalar,
  isSeq,
  Lexer,
  LineCounter,
  type Node,
  parseDocument,
  Scalar,
  visit,
} from 'yaml';
import { messageOf } from '../base/errors.ts';

/** A mistake in a config file and its location. */
export interface ConfigProblem {
  readonly file: string;
  /** Counts from 1. `undefined` if the problem concerns the whole file. */
  readonly line: number | undefined;
  /** A dotted path such as `members.2.name`, or '' for the whole file. */
  readonly key: string;
  /** The offending value and the rule that it breaks. */
  readonly rule: string;
}

/** The keys and indexes from the top of a file down to a value. */
export type KeyPath = readonly (string | number)[];

/**
 * Uses the compiler format, so that editors can jump to the line: `store.yaml:12: lease: must be 50ms to 10m, got 3h`.
 */
export function formatProblem({ file, line, key, rule }: ConfigProblem): string {
  return [line === undefined ? file : `${file}:${line}`, ...(key === '' ? [] : [key]), rule].join(': ');
}

/** YAML errors that leave the rest of the file readable, so that its other problems can be reported too. */
const RECOVERABLE_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'BAD_DQ_ESCAPE',
  'BAD_SCALAR_START',
  'DUPLICATE_KEY',
  'TAG_RESOLVE_FAILED',
]);
/** Advice to append to the parser's messages, which name the rule but rarely the fix. */
const HINTS: Partial<Readonly<Record<ErrorCode, string>>> = {
  BAD_DQ_ESCAPE: 'put the value in single quotes',
  BAD_SCALAR_START: 'put the value in quotes',
  BLOCK_AS_IMPLICIT_KEY: "correct the indentation, or put a value that has ': ' in quotes",
  MULTIPLE_DOCS: 'a file must configure exactly one process',
  TAB_AS_INDENT: 'indent with spaces',
};
/** Matches an unquoted `[::1]:7091` at the start of a value, which YAML would read as a list. */
const BARE_IPV6 = /(?=\[)(?<=[:,[{-][ \t]*)\[[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*\]:\d{1,5}(?=[\s,\]}]|$)/g;

/** The maximum number of syntax errors to report. A file with more is probably not a config file. */
const SYNTAX_ERRORS_MAX = 10;
/** The most characters of a config file, not counting comment lines. The parser needs up to 2 KB of memory for each. */
export const SETTINGS_CHARS_MAX = 32_768;
const LINES_MAX = 10_000;
/** Resolving an alias searches the whole document. */
const ALIASES_MAX = 100;

/** A parsed config file that knows the line of each key. */
export class ConfigDocument {
  readonly #document: Document.Parsed;
  readonly #lines = new LineCounter();
  readonly #file: string;
  readonly #problems: ConfigProblem[] = [];
  readonly #isReadable: boolean;

  constructor(text: string, file: string) {
    this.#file = file;
    const tooLarge = sizeProblemOf(text);
    if (tooLarge !== undefined)
      this.#problems.push({ file, line: undefined, key: '', rule: `${tooLarge}: is it a config file?` });
    // The text of comment lines does not count towards the size, so nothing may spend time on it.
    const source = tooLarge ? '' : this.#quoteAddresses(normalizeSpaces(text.replaceAll(/^[ \t]*#.*/gm, '#')));
    // logLevel 'error' stops the parser from printing warnings itself; they are reported below.
    this.#document = parseDocument(source, { lineCounter: this.#lines, logLevel: 'error' });
    this.#replaceUnresolvedAliases();
    // YAML warnings, such as an unknown tag, count as errors in a config file.
    const yamlErrors = [...this.#document.errors, ...this.#document.warnings];
    // Keep only the first error of each line, because one mistake causes several.
    const lines = new Set<number | undefined>();
    for (const { code, message, linePos } of yamlErrors) {
      if (lines.size === SYNTAX_ERRORS_MAX || lines.has(linePos?.[0].line)) continue;
      lines.add(linePos?.[0].line);
      const [summary = ''] = message.replace(/ at line \d+, column \d+:?/, '').split('\n');
      const hint = HINTS[code];
      this.#problems.push(this.#syntaxProblem(linePos?.[0].line, hint === undefined ? summary : `${summary}; ${hint}`));
    }
    this.#isReadable = !tooLarge && yamlErrors.every(({ code }) => RECOVERABLE_ERRORS.has(code));
  }

  /** Returns the file's content and its syntax errors. `raw` is absent if the errors make the content unreadable. */
  read(): { readonly raw?: unknown; readonly problems: readonly ConfigProblem[] } {
    if (!this.#isReadable) return { problems: this.#problems };
    try {
      // toJS() throws if aliases expand excessively.
      return { raw: this.#document.toJS(), problems: this.#problems };
    } catch (cause) {
      return { problems: [...this.#problems, this.#syntaxProblem(undefined, messageOf(cause).split('\n')[0] ?? '')] };
    }
  }

  problem(path: KeyPath, rule: string): ConfigProblem {
    return { file: this.#file, line: this.lineOf(path), key: path.join('.'), rule };
  }

  /** The line of a key or, if the key is missing, of its closest ancestor. `undefined` if the file is empty. */
  lineOf(path: KeyPath): number | undefined {
    let node: unknown = this.#document.contents;
    let line = this.#lineAt(node);
    for (const step of path) {
      const at: Node | null | undefined = isAlias(node)
        ? node.resolve(this.#document)
        : isNode(node)
          ? node
          : undefined;
      const pair = isMap(at) ? at.items.find(({ key }) => (isScalar(key) ? key.value : key) === step) : undefined;
      const item = isSeq(at) ? at.items[Number(step)] : undefined;
      if (pair === undefined && item === undefined) break;
      line = this.#lineAt(pair?.key ?? item) ?? line;
      node = pair?.value ?? item;
    }
    return line;
  }

  /** Whether the file sets the key explicitly. */
  has(path: KeyPath): boolean {
    return this.#document.hasIn(path);
  }

  /**
   * The source text of a value before YAML converts it, such as '10.000'. `undefined` if it is missing or not a scalar.
   */
  sourceAt(path: KeyPath): string | undefined {
    const node = this.#document.getIn(path, true);
    return isScalar(node) ? (node.source ?? String(node.value)) : undefined;
  }

  /** Quotes bare IPv6 addresses so that parsing can continue, and records a problem for each. */
  #quoteAddresses(text: string): string {
    return text.replaceAll(BARE_IPV6, (address: string, at: number) => {
      const line = text.slice(0, at).split('\n').length;
      // An address in a comment or inside a quoted value needs no quotes.
      if (/(^|\s)#|['"]/.test(text.slice(text.lastIndexOf('\n', at) + 1, at).replaceAll(/'[^']*'|"[^"]*"/g, '')))
        return address;
      this.#problems.push(
        this.#syntaxProblem(line, `YAML reads brackets as a list; put the address in quotes: '${address}'`),
      );
      return `'${address}'`;
    });
  }

  /** YAML reads a leading star as an alias. An unresolved alias is reported as a value that lacks its quotes. */
  #replaceUnresolvedAliases(): void {
    visit(this.#document, {
      Alias: (_key, node) => {
        if (node.resolve(this.#document) !== undefined) return undefined;
        const value = new Scalar(`*${node.source}`);
        value.range = node.range ?? null;
        this.#problems.push(
          this.#syntaxProblem(
            this.#lineAt(node),
            `Unresolved alias; put a value that begins with a star in quotes: '*${node.source}'`,
          ),
        );
        return value;
      },
    });
  }

  #syntaxProblem(line: number | undefined, why: string): ConfigProblem {
    return { file: this.#file, line, key: '', rule: `is not YAML: ${why}` };
  }

  #lineAt(node: unknown): number | undefined {
    const offset = isNode(node) ? node.range?.[0] : undefined;
    return offset === undefined ? undefined : this.#lines.linePos(offset).line;
  }
}

/** Returns the limit that a file exceeds, if any. */
function sizeProblemOf(text: string): string | undefined {
  const settings = text.replaceAll(/^[ \t]*#.*\r?\n?/gm, '');
  if (settings.length > SETTINGS_CHARS_MAX) return `has more than ${SETTINGS_CHARS_MAX} characters of settings`;
  if (text.split('\n', LINES_MAX + 1).length > LINES_MAX) return `has more than ${LINES_MAX} lines`;
  const aliases = [...new Lexer().lex(settings)].filter((token) => CST.tokenType(token) === 'alias');
  return aliases.length > ALIASES_MAX ? `has more than ${ALIASES_MAX} aliases` : undefined;
}

/**
 * Replaces non-breaking spaces around keys. Text copied from a web page may have them, and YAML reads them as letters.
 */
function normalizeSpaces(text: string): string {
  return text.replaceAll(/^[ \u00A0-]*(?:\w+:[ \u00A0]+)?/gm, (spaces) => spaces.replaceAll('\u00A0', ' '));
}
