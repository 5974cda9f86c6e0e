import path from 'node:path';

/** Like `path.resolve`, but a Linux machine's absolute path stays one on a Windows workstation. */
export function resolveNodePath(given: string): string {
  return syntaxOf(given).resolve(given);
}

/** Like `path.join`, but a Linux machine's absolute path stays one on a Windows workstation. */
export function joinNodePath(folder: string, name: string): string {
  return syntaxOf(folder).join(folder, name);
}

/** Two slashes begin the path of a Windows share. */
function syntaxOf(given: string): typeof path.posix {
  return /^\/(?!\/)/.test(given) ? path.posix : path;
}
