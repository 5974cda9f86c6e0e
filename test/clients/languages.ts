import { join } from 'node:path';
import { type Env, run } from '../harness/processes/run.ts';
import { go } from './languages/go.ts';
import { java, QUICK_JVM } from './languages/java.ts';
import { HERE, type Language } from './languages/language.ts';
import { node } from './languages/node.ts';
import { python } from './languages/python.ts';

export const LANGUAGES: readonly Language[] = [node(), python(), go(), java(), php(), ruby()];

/** Returns the environment in which every language trusts a CA. Java needs its own form of the file. */
export async function trustIn(caFile: string, { hasJava }: { readonly hasJava: boolean }): Promise<Env> {
  const env = { NODE_EXTRA_CA_CERTS: caFile, SSL_CERT_FILE: caFile };
  if (!hasJava) return env;
  const store = `${caFile}.p12`;
  await run([
    'keytool',
    ...QUICK_JVM.map((flag) => `-J${flag}`),
    '-importcert',
    '-noprompt',
    '-file',
    caFile,
    '-keystore',
    store,
    '-storepass',
    'changeit',
  ]);
  return {
    ...env,
    JDK_JAVA_OPTIONS: `-Djavax.net.ssl.trustStore=${store} -Djavax.net.ssl.trustStorePassword=changeit`,
  };
}

/** PHP and Ruby take their libraries from the system's packages. */
function php(): Language {
  return {
    name: 'PHP',
    fetch: async () => void (await run(['php', '--ri', 'redis'])),
    lint: async () => void (await run(['phpcs', '--standard=PSR12', join(HERE, 'php')])),
    drivers: { phpredis: ['php', join(HERE, 'php/driver.php')] },
    patterns: (url, key, lines) => ['php', join(HERE, 'php/patterns.php'), url, key, ...lines],
  };
}

function ruby(): Language {
  return {
    name: 'Ruby',
    fetch: async () => void (await run(['ruby', '-e', "require 'redis'"])),
    lint: async () => void (await run(['rubocop', '--cache', 'false', join(HERE, 'ruby')])),
    drivers: { 'redis-rb': ['ruby', join(HERE, 'ruby/driver.rb')] },
    patterns: (url, key, lines) => ['ruby', join(HERE, 'ruby/patterns.rb'), url, key, ...lines],
  };
}
