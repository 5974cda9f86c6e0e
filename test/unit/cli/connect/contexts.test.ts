import { spawnSync } from 'node:child_process';
import { chmodSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join, relative } from 'node:path';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { createCa, createLeaf } from '../../../../src/cli/cert/command.ts';
import { deleteContext, setContext } from '../../../../src/cli/config/command.ts';
import { parseConnection } from '../../../../src/cli/connect/connection.ts';
import {
  type Context,
  contextFile,
  parseContexts,
  readContexts,
  Settings,
  writeContexts,
} from '../../../../src/cli/connect/contexts.ts';
import { expectMode } from '../../../harness/platform.ts';
import { skip } from '../../../harness/skip.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

describe('contexts', () => {
  let home: string;
  let environment: NodeJS.ProcessEnv;
  const write = (text: string): void => {
    mkdirSync(join(home, 'seqsvr'), { recursive: true });
    writeFileSync(contextFile(environment), text);
  };

  beforeEach(() => {
    home = temporaryFolder();
    environment = { XDG_CONFIG_HOME: home };
  });

  it('contextFile uses XDG_CONFIG_HOME unless it is relative or empty', () => {
    expect(contextFile(environment)).to.equal(join(home, 'seqsvr', 'config.yaml'));
    expect(contextFile({ XDG_CONFIG_HOME: 'here' })).to.equal(join(homedir(), '.config', 'seqsvr', 'config.yaml'));
    expect(contextFile({})).to.equal(contextFile({ XDG_CONFIG_HOME: '' }));
  });

  it('are empty without a file, and round-trip through a file with mode 0600', () => {
    const path = contextFile(environment);
    expect(readContexts(path)).to.deep.equal({ current: undefined, contexts: {} });
    const contexts = { current: 'prod', contexts: { prod: { endpoints: 'a:1,b:2', timeout: '10s' }, dev: {} } };
    writeContexts(path, contexts);
    expect(readContexts(path)).to.deep.equal(contexts);
    expectMode(path, 0o600);
    expect(readFileSync(path, 'utf8')).to.match(/^current: prod\n/);
  });

  it('are empty and cannot be written when the user has no home directory', () => {
    expect(readContexts('')).to.deep.equal({ current: undefined, contexts: {} });
    expect(() => writeContexts('', { current: undefined, contexts: {} })).to.throw('set HOME or XDG_CONFIG_HOME');
    expect(readContexts('/dev/null/.config/seqsvr/config.yaml'), 'HOME=/dev/null').to.deep.equal({
      current: undefined,
      contexts: {},
    });
  });

  it('are empty for a user without a passwd entry or with an unreadable config directory', function () {
    // Only root can become one.
    if (process.getuid?.() !== 0) skip(this, 'switching to another user needs root');
    write('contexts: {}\n');
    chmodSync(home, 0o700);
    const module = new URL('../../../../src/cli/connect/contexts.ts', import.meta.url).href;
    const program =
      `import { contextFile, readContexts } from '${module}'; process.setuid(54321); ` +
      'console.log(JSON.stringify([contextFile({}), readContexts(contextFile())]))';
    const run = (variables: NodeJS.ProcessEnv): unknown => {
      const { stdout, stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', program], {
        // Node passes this variable on by itself, and the other user cannot write to that folder.
        env: { ...variables, NODE_V8_COVERAGE: '' },
        encoding: 'utf8',
      });
      expect(stderr).to.equal('');
      return JSON.parse(stdout);
    };
    expect(run({})).to.deep.equal(['', { contexts: {} }]);
    expect(run({ XDG_CONFIG_HOME: home })).to.deep.equal(['', { contexts: {} }]);
  });

  it('Settings resolves values in the order flag, environment, context, default', () => {
    write('current: prod\ncontexts:\n  prod: {endpoints: "c:1", timeout: 9s}\n');
    const of = (key: 'endpoints' | 'timeout' | 'output', flag?: string): string => {
      const { value, source } = new Settings(undefined, { ...environment, SEQSVR_TIMEOUT: '7s' }).valueOf(key, flag);
      return `${value} ${source}`;
    };
    expect([of('endpoints', 'f:1'), of('endpoints'), of('timeout'), of('output')]).to.deep.equal([
      'f:1 flag',
      'c:1 context',
      '7s environment',
      'undefined default',
    ]);
    expect(new Settings(undefined, environment).valueOf('timeout', undefined)).to.deep.equal({
      value: '9s',
      source: 'context',
    });
  });

  it('Settings resolves ca, cert, key and tokenFile independently with the same precedence', () => {
    write('current: prod\ncontexts:\n  prod: {ca: /c/ca.crt, cert: /c/me.crt, key: /c/me.key, tokenFile: /c/token}\n');
    const settings = new Settings(undefined, {
      ...environment,
      SEQSVR_CERT: '/e/me.crt',
      SEQSVR_TOKEN_FILE: '/e/token',
    });
    expect(settings.valueOf('ca', undefined)).to.deep.equal({ value: '/c/ca.crt', source: 'context' });
    expect(settings.valueOf('cert', undefined)).to.deep.equal({ value: '/e/me.crt', source: 'environment' });
    expect(settings.valueOf('key', '/f/me.key')).to.deep.equal({ value: '/f/me.key', source: 'flag' });
    expect(settings.valueOf('tokenFile', undefined)).to.deep.equal({ value: '/e/token', source: 'environment' });
  });

  describe('setContext and deleteContext', () => {
    const said = { out: '', talk: '' };
    const output = { out: (text: string) => void (said.out += text), talk: (line: string) => void (said.talk += line) };
    const variables = [
      'XDG_CONFIG_HOME',
      'SEQSVR_CA',
      'SEQSVR_CERT',
      'SEQSVR_KEY',
      'SEQSVR_TOKEN_FILE',
      'SEQSVR_ENDPOINTS',
      'SEQSVR_CONTEXT',
    ];
    const before = Object.fromEntries(variables.map((name) => [name, process.env[name]]));
    const at = (name: string): string => join(home, name);

    beforeEach(async () => {
      for (const name of variables) delete process.env[name];
      process.env['XDG_CONFIG_HOME'] = home;
      await createCa({ name: 'ca', days: 2, out: home, output: 'json' }, output);
      const args = {
        role: 'admin',
        name: 'carol',
        days: 1,
        hosts: [],
        isServer: false,
        caCert: at('ca.crt'),
        caKey: at('ca.key'),
      } as const;
      await createLeaf({ ...args, out: home, output: 'json' }, output);
      writeFileSync(at('token'), 'secret');
    });
    afterEach(() => {
      for (const [name, value] of Object.entries(before)) {
        if (value === undefined) delete process.env[name];
        else process.env[name] = value;
      }
    });

    it('save absolute TLS paths, which flags and variables override and an empty --ca disables', () => {
      setContext(
        'prod',
        { ca: relative('.', at('ca.crt')), cert: at('carol.crt'), key: at('carol.key') },
        'json',
        output,
      );
      const tls = { ca: at('ca.crt'), cert: at('carol.crt'), key: at('carol.key'), tokenFile: undefined };
      expect(parseConnection({}).tls).to.deep.equal(tls);
      expect(parseConnection({ 'token-file': 't' }).tls).to.deep.equal({ ...tls, tokenFile: 't' });
      expect(parseConnection({ ca: '' })).not.to.have.property('tls');
      process.env['SEQSVR_CA'] = '/e/ca';
      expect(parseConnection({}).tls?.ca).to.equal('/e/ca');
      expect(parseConnection({ ca: '/f/ca' }).tls?.ca).to.equal('/f/ca');
      expect(readFileSync(contextFile(environment), 'utf8')).not.to.include('PRIVATE');
    });

    it('remove settings given as empty strings, and keep settings that are not given', () => {
      setContext(
        'prod',
        { ca: at('ca.crt'), cert: at('carol.crt'), key: at('carol.key'), timeout: '9s' },
        'json',
        output,
      );
      setContext('prod', { cert: '', key: '', tokenFile: at('token') }, 'json', output);
      expect(readContexts(contextFile(environment)).contexts['prod']).to.deep.equal({
        ca: at('ca.crt'),
        tokenFile: at('token'),
        timeout: '9s',
      });
    });

    it('delete a context by name, unset it if it was current, and reject an unknown name', () => {
      for (const name of ['a', 'b']) setContext(name, { endpoints: `${name}:1` }, 'json', output);
      expect(() => deleteContext('c', 'json', output)).to.throw(
        SeqError,
        "NAME must name a context, got 'c'; there are a, b",
      );
      deleteContext('b', 'json', output);
      expect(readContexts(contextFile(environment))).to.deep.equal({
        current: 'a',
        contexts: { a: { endpoints: 'a:1' } },
      });
      deleteContext('a', 'json', output);
      expect(readContexts(contextFile(environment))).to.deep.equal({ current: undefined, contexts: {} });
    });

    it('reject missing or mismatched TLS files, and write nothing', () => {
      const wrong: readonly [Context, string][] = [
        [{ ca: at('no.crt') }, 'cannot be read'],
        [{ ca: at('ca.crt'), cert: at('carol.crt'), key: at('ca.key') }, 'invalid TLS credentials'],
        [{ ca: at('ca.crt'), cert: at('carol.crt') }, 'one of them is missing'],
        [{ cert: at('carol.crt'), key: at('carol.key') }, 'need --ca'],
        [{ ca: at('ca.crt'), tokenFile: at('no') }, 'cannot be read'],
      ];
      for (const [change, message] of wrong)
        expect(() => setContext('prod', change, 'json', output)).to.throw(SeqError, message);
      expect(readContexts(contextFile(environment)).contexts).to.deep.equal({});
    });
  });

  it("are selected by --context, then SEQSVR_CONTEXT, then the file's current entry", () => {
    write('current: a\ncontexts:\n  a: {endpoints: "a:1"}\n  b: {endpoints: "b:1"}\n  c: {endpoints: "c:1"}\n');
    const endpoints = (flag?: string, variable = ''): unknown =>
      new Settings(flag, { ...environment, SEQSVR_CONTEXT: variable }).valueOf('endpoints', undefined).value;
    expect([endpoints('c', 'b'), endpoints(undefined, 'b'), endpoints()]).to.deep.equal(['c:1', 'b:1', 'a:1']);
    expect(() => endpoints('d')).to.throw(SeqError, "--context must name a context, got 'd'; there are a, b, c");
  });

  const wrong: readonly [string, string][] = [
    ['contexts: [', 'F is not YAML'],
    ['- a', 'F must be a mapping'],
    ['current: 5', 'F: current must be text, got 5'],
    ['current: a', "F: current must name a context, got 'a'; there are none"],
    ['other: 1', "F has no key 'other'; there are current, contexts"],
    ['contexts: {a: 1}', 'F: contexts.a must be a mapping, got 1'],
    [
      'contexts: {a: {endpoint: x}}',
      "F: contexts.a has no key 'endpoint'; there are endpoints, timeout, output, ca, cert, key, tokenFile",
    ],
    ['contexts: {a: {timeout: 5}}', 'F: contexts.a.timeout must be text, got 5'],
    ['contexts: {"a b": {}}', "got 'a b'"],
    ['contexts: {a: &x {}, b: *x}', 'F'],
  ];
  for (const [text, message] of wrong) {
    it(`parseContexts rejects '${text}' with INVALID_ARGUMENT`, () =>
      expect(() => parseContexts(text, 'F'))
        .to.throw(SeqError, message)
        .with.property('code', 'INVALID_ARGUMENT'));
  }
});
