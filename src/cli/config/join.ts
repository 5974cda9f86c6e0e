import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { parseDocument, Scalar } from 'yaml';
import { overwriteFile } from '../../base/durable-file.ts';
import { invalid, messageOf } from '../../base/errors.ts';
import { readTextFile } from '../../base/text-file.ts';
import { intendedRoleOf } from '../../config/config.ts';
import { EXIT } from '../../daemon/exit.ts';
import { storeConfigOf } from '../init/joining-config.ts';
import { type Format, type Output, print } from '../print/output.ts';
import { localShell } from '../print/shell.ts';

/** `seqsvr config join PATH` can be repeated. Throws INVALID_ARGUMENT if PATH has no valid store config. */
export async function configJoin(path: string, format: Format, output: Output): Promise<number> {
  const files = [];
  for (const file of storeFilesAt(path)) files.push({ file, isChanged: await setJoin(file) });
  const lines = files.map(({ file, isChanged }) => `${file}: ${isChanged ? 'now' : 'already'} has join: true\n`);
  print(output, format, { kind: 'ConfigJoined', body: { files }, table: lines.join('') });
  return EXIT.ok;
}

/** Corrects the config of restored or recovered data. That work is done, so a read-only file causes only a warning. */
export async function joinOrWarn(store: { readonly name: string; readonly file: string }, to: Output): Promise<void> {
  try {
    if (await setJoin(store.file))
      to.talk(`${store.file} now has join: true, so it never bootstraps; run 'seqctl config join' on its copies`);
  } catch (error) {
    const command = `seqctl config join ${localShell.word(store.file)}`;
    to.talk(`warning: ${store.file} was not changed (${messageOf(error)}); run: ${command}`);
  }
}

function storeFilesAt(path: string): string[] {
  if (statSync(path, { throwIfNoEntry: false })?.isDirectory() !== true) return [path];
  const files = readdirSync(path, { recursive: true, encoding: 'utf8' })
    .map((name) => join(path, name))
    .filter((file) => /\.ya?ml$/i.test(file) && intendedRoleOf(readTextFile(file, 'config file')) === 'store');
  if (files.length === 0) throw invalid(`${path} must contain the config of a store, got none`);
  return files.sort();
}

/** Keeps the comments and all other settings. Resolves to false if the store joins already. */
async function setJoin(file: string): Promise<boolean> {
  if (statSync(file, { throwIfNoEntry: false })?.isFile() === false) throw invalid(`${file} must be a regular file`);
  const text = readTextFile(file, 'config file');
  const config = storeConfigOf({ file, text });
  if (config.join) return false;
  // This schema leaves every value as it was spelled.
  const document = parseDocument(text, { schema: 'failsafe' });
  document.delete('nodeId');
  document.set('join', Object.assign(new Scalar('true'), { type: Scalar.PLAIN }));
  for (const key of ['advertise', 'peerAdvertise'] as const) document.set(key, new Scalar(config[key]));
  // A file in JSON stays JSON.
  const defaultKeyType = text.trimStart().startsWith('{') ? 'QUOTE_DOUBLE' : 'PLAIN';
  const joining = document.toString({ lineWidth: 0, defaultKeyType, defaultStringType: 'QUOTE_DOUBLE' });
  storeConfigOf({ file, text: joining });
  await overwriteFile(file, joining);
  return true;
}
