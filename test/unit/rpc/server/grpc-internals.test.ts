import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Server, type ServerOptions } from '@grpc/grpc-js';
import { expect } from 'chai';
import { probeInternals, GRPC_TESTED, hasInternals } from '../../../../src/rpc/server/grpc-internals.ts';
import { projectRoot } from '../../../harness/project-root.ts';

/** A grpc-js that is not the tested one in one thing: `change` makes it so, in a server that was just made. */
const changed = (change: (server: Record<string, unknown>) => void) => (options: ServerOptions) => {
  const server = new Server(options);
  change(server as unknown as Record<string, unknown>);
  return server;
};
/** Its calls are changed, before anybody sees them. */
const withCalls = (change: (call: Record<string, unknown>) => void) => (options: ServerOptions) => {
  const [look] = options.interceptors ?? [];
  if (look === undefined) throw new Error('nobody looks at the calls');
  return new Server({
    ...options,
    interceptors: [
      (method, call) => {
        change(call as unknown as Record<string, unknown>);
        return look(method, call);
      },
    ],
  });
};
const moved = (name: string) => (owner: Record<string, unknown>) => {
  owner[`${name}Elsewhere`] = owner[name];
  delete owner[name];
};

describe('the internals of grpc-js', () => {
  it('are available in GRPC_TESTED, which is the pinned and installed version', () => {
    expect(hasInternals()).to.equal(true);
    const asked = JSON.parse(readFileSync(join(projectRoot, 'package.json'), 'utf8')) as {
      dependencies: Record<string, string>;
    };
    const installed = JSON.parse(
      readFileSync(join(projectRoot, 'node_modules/@grpc/grpc-js/package.json'), 'utf8'),
    ) as { version: string };
    expect([asked.dependencies['@grpc/grpc-js'], installed.version]).to.deep.equal([GRPC_TESTED, GRPC_TESTED]);
  });

  for (const [what, make] of Object.entries({
    'http2Servers is an array': changed((server) => {
      server['http2Servers'] = Object.assign([], { set: () => undefined, keys: () => [], get: () => undefined });
    }),
    'commonServerOptions is renamed': changed(moved('commonServerOptions')),
    'onStreamOpened is renamed': changed((server) => {
      const count = server['onStreamOpened'];
      server['onStreamOpened'] = undefined;
      server['countStream'] = count;
    }),
    'onStreamOpened cannot be replaced': changed((server) => {
      Object.defineProperty(server, 'onStreamOpened', { get: () => () => undefined, set: () => {} });
    }),
    "a call's incomingEncoding is renamed": withCalls(moved('incomingEncoding')),
    "a call's decoder is renamed": withCalls(moved('decoder')),
    "a call's decoder cannot be replaced": withCalls((call) => {
      const own = call['decoder'];
      Object.defineProperty(call, 'decoder', { get: () => own, set: () => {} });
    }),
  })) {
    it(`are reported as unavailable when ${what}`, () => {
      expect(probeInternals(make)).to.equal(false);
    });
  }
});
