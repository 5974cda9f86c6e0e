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

export const SH: ShellSyntax = {
  word: (text) => (/^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`),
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

/** PowerShell also ends a string at a typographic quote. */
function powerShellString(text: string): string {
  return `'${text.replaceAll(/['‘’‚‛]/g, '$&$&')}'`;
}
