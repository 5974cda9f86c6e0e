/** How to write the commands that a user is meant to paste. */
interface ShellSyntax {
  /** Quotes an argument if it needs that. */
  word(text: string): string;
  /** Starts one of the programs in `bin`, given its path. */
  program(path: string): string;
  setVariable(name: string, value: string): string;
  kill(pid: number): string;
  readonly curl: string;
}

/** These cannot be copied from a terminal, so the shell must compute them. A line break survives inside quotes. */
const UNPRINTABLE = /(?!\n)[\p{C}\u2028\u2029]/gu;

export const SH: ShellSyntax = {
  word: (text) => (/^[\w@%+=:,./-]+$/.test(text) ? text : shString(text)),
  program: (path) => SH.word(path),
  setVariable: (name, value) => `export ${name}=${SH.word(value)}`,
  kill: (pid) => `kill -9 ${pid}`,
  curl: 'curl',
};

export const POWERSHELL: ShellSyntax = {
  word: (text) => (/^[\w:./\\][\w:./\\-]*$/.test(text) ? text : powerShellString(text)),
  program: (path) => `node ${POWERSHELL.word(path)}`,
  setVariable: (name, value) => `$env:${name} = ${powerShellString(value)}`,
  kill: (pid) => `Stop-Process -Force -Id ${pid}`,
  // In Windows PowerShell, `curl` is an alias of Invoke-WebRequest.
  curl: 'curl.exe',
};

export const localShell = process.platform === 'win32' ? POWERSHELL : SH;

function shString(text: string): string {
  const octalOf = (char: string): string =>
    [...Buffer.from(char)].map((byte) => `\\${byte.toString(8).padStart(3, '0')}`).join('');
  return `'${text.replaceAll("'", `'\\''`).replaceAll(UNPRINTABLE, (char) => `'"$(printf '${octalOf(char)}')"'`)}'`;
}

/** PowerShell also ends a string at a typographic quote. */
function powerShellString(text: string): string {
  const literal = `'${text.replaceAll(/['‘’‚‛]/g, '$&$&')}'`;
  const joined = literal.replaceAll(UNPRINTABLE, (char) => `' + [char]::ConvertFromUtf32(${char.codePointAt(0)}) + '`);
  return joined === literal ? literal : `(${joined})`;
}
