import { type Document, type ErrorCode, isAlias, isMap, isNode, isScalar, isSeq, LineCounter, type Node, parseDocument, Scalar, visit } from 'yaml';
import { messageOf } from '../base/errors.js';

/** What is wrong with a config file, and where to look. */
export interface ConfigProblem {
  readonly file: string;
  /** From 1. Undefined: it is the file as a whole. */
  readonly line: number | undefined;
  /** Dotted: `members.2.name`. '' is the whole file. */
  readonly key: string;
  /** The value and the rule. */
  readonly rule: string;
  /** The doubt is whether who dials `address` comes to who listens on `listen`. */
  readonly way?: { readonly address: string; readonly listen: string };
}

/** The keys and indexes from the top of a file down to a value. */
export type KeyPath = readonly (string | number)[];

/** `store.yaml:12: lease: must be 50ms to 10m, got 3h`: as compilers say it, so that editors find the line. */
export function formatProblem({ file, line, key, rule }: ConfigProblem): string {
  return [line === undefined ? file : `${file}:${line}`, ...(key === '' ? [] : [key]), rule].join(': ');
}

/** Mistakes after which the rest of the file means what it says all the same, so that its other mistakes can be told as well. */
const HARMLESS: ReadonlySet<ErrorCode> = new Set(['BAD_DQ_ESCAPE', 'BAD_SCALAR_START', 'DUPLICATE_KEY', 'TAG_RESOLVE_FAILED']);
/** What YAML says names the rule, and seldom what to do. */
const CURES: Partial<Readonly<Record<ErrorCode, string>>> = {
  BAD_DQ_ESCAPE: 'put the value in single quotes',
  BAD_SCALAR_START: 'put the value in quotes',
  BLOCK_AS_IMPLICIT_KEY: "correct the indentation, or put a value that has ': ' in quotes",
  MULTIPLE_DOCS: 'one file has the config of one process',
  TAB_AS_INDENT: 'indent with blanks',
};
/** `[::1]:7091` at the beginning of a value, where YAML takes the brackets for a list. */
const BARE_IPV6 = /(?<=[:,[{-][ \t]*)\[[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*\]:\d{1,5}(?=[\s,\]}]|$)/g;

/** Problems with YAML itself that are told at most: more, and it is no file of ours. */
const TOLD_MAX = 10;

/** A config file as text with places: which line has which key. */
export class ConfigDocument {
  readonly #document: Document.Parsed;
  readonly #lines = new LineCounter();
  readonly #file: string;
  readonly #problems: ConfigProblem[] = [];
  readonly #isWhole: boolean;

  constructor(text: string, file: string) {
    this.#file = file;
    // 'error': what YAML has to say is told below, and not on the terminal.
    this.#document = parseDocument(this.#withQuotes(withPlainBlanks(text)), { lineCounter: this.#lines, logLevel: 'error' });
    this.#nameStars();
    // What is only a warning to YAML, such as a tag that nobody knows, is a slip in a config file.
    const wrong = [...this.#document.errors, ...this.#document.warnings];
    // One slip gives several errors, and a file that is something else one for each line.
    const firsts = wrong.filter(({ linePos }, at) => wrong.findIndex((other) => other.linePos?.[0].line === linePos?.[0].line) === at);
    for (const { code, message, linePos } of firsts.slice(0, TOLD_MAX)) {
      const [said = ''] = message.replace(/ at line \d+, column \d+:?/, '').split('\n');
      const cure = CURES[code];
      this.#problems.push(this.#unreadable(linePos?.[0].line, cure === undefined ? said : `${said}; ${cure}`));
    }
    this.#isWhole = wrong.every(({ code }) => HARMLESS.has(code));
  }

  /** What the file holds, and why it is not YAML. Without `raw`: so much is wrong that nothing can be said of the rest. */
  read(): { readonly raw?: unknown; readonly problems: readonly ConfigProblem[] } {
    if (!this.#isWhole) return { problems: this.#problems };
    try {
      // Throws for aliases that would grow out of all bounds.
      return { raw: this.#document.toJS(), problems: this.#problems };
    } catch (cause) {
      return { problems: [...this.#problems, this.#unreadable(undefined, messageOf(cause).split('\n')[0] ?? '')] };
    }
  }

  problem(path: KeyPath, rule: string): ConfigProblem {
    return { file: this.#file, line: this.lineOf(path), key: path.join('.'), rule };
  }

  /** The line of a key; of what should have it, when it is not there. Undefined: the file is empty. */
  lineOf(path: KeyPath): number | undefined {
    let node: unknown = this.#document.contents;
    let line = this.#lineAt(node);
    for (const step of path) {
      const at: Node | null | undefined = isAlias(node) ? node.resolve(this.#document) : isNode(node) ? node : undefined;
      const pair = isMap(at) ? at.items.find(({ key }) => (isScalar(key) ? key.value : key) === step) : undefined;
      const item = isSeq(at) ? at.items[Number(step)] : undefined;
      if (pair === undefined && item === undefined) break;
      line = this.#lineAt(pair?.key ?? item) ?? line;
      node = pair?.value ?? item;
    }
    return line;
  }

  /** True: the file has the key itself. */
  has(path: KeyPath): boolean {
    return this.#document.hasIn(path);
  }

  /** A value as the file has it, before YAML made a number of it: '10.000'. Undefined: there is none, or it has parts. */
  writtenAt(path: KeyPath): string | undefined {
    const node = this.#document.getIn(path, true);
    return isScalar(node) ? (node.source ?? String(node.value)) : undefined;
  }

  /** The text with quotes around addresses that need them. Each one is a problem, and no reason to stop reading. */
  #withQuotes(text: string): string {
    return text.replaceAll(BARE_IPV6, (address: string, at: number) => {
      const line = text.slice(0, at).split('\n').length;
      // In a comment it may stand as it likes.
      if (/(^|\s)#/.test(text.slice(text.lastIndexOf('\n', at) + 1, at))) return address;
      this.#problems.push(this.#unreadable(line, `to YAML brackets begin a list; put the address in quotes: '${address}'`));
      return `'${address}'`;
    });
  }

  /** A star begins an alias to YAML: one that is of nothing is a value without its quotes. */
  #nameStars(): void {
    visit(this.#document, {
      Alias: (_key, node) => {
        if (node.resolve(this.#document) !== undefined) return undefined;
        const value = new Scalar(`*${node.source}`);
        value.range = node.range ?? null;
        this.#problems.push(
          this.#unreadable(this.#lineAt(node), `Unresolved alias; put a value that begins with a star in quotes: '*${node.source}'`),
        );
        return value;
      },
    });
  }

  #unreadable(line: number | undefined, why: string): ConfigProblem {
    return { file: this.#file, line, key: '', rule: `is not YAML: ${why}` };
  }

  #lineAt(node: unknown): number | undefined {
    const offset = isNode(node) ? node.range?.[0] : undefined;
    return offset === undefined ? undefined : this.#lines.linePos(offset).line;
  }
}

/** What is copied from a page may have blanks that do not break, which YAML takes for letters, around a key. */
function withPlainBlanks(text: string): string {
  return text.replaceAll(/^[ \u00A0-]*(?:\w+:[ \u00A0]+)?/gm, (blanks) => blanks.replaceAll('\u00A0', ' '));
}
