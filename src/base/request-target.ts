import type { IncomingMessage } from 'node:http';

/** The parsed target of an HTTP request. */
export interface RequestTarget {
  /** The host name or address, with the port if given. `undefined` if the client sent none, as HTTP/1.0 allows. */
  readonly host: string | undefined;
  readonly path: string;
  /** The text after the question mark, or '' if there is none. */
  readonly query: string;
}

/**
 * Parses both the origin form ('GET /livez') and the absolute form that proxies send ('GET http://host/livez'). The
 * host of the absolute form overrides the Host header (RFC 9112, 3.2.2).
 */
export function targetOf({ url = '', headers }: Pick<IncomingMessage, 'url' | 'headers'>): RequestTarget {
  const [, host, rest] = (url.startsWith('/') ? null : /^https?:\/\/([^/?]*)(.*)$/is.exec(url)) ?? [
    undefined,
    headers.host,
    url,
  ];
  const at = rest.indexOf('?');
  const [path, query] = at < 0 ? [rest, ''] : [rest.slice(0, at), rest.slice(at + 1)];
  return { host, path: path === '' ? '/' : path, query };
}

/** Returns the method to dispatch on. HEAD is handled as GET without the body (RFC 9110, 9.3.2). */
export function methodOf({ method = 'GET' }: Pick<IncomingMessage, 'method'>): string {
  return method === 'HEAD' ? 'GET' : method;
}

/** Returns the value of the Allow header. GET implies HEAD. */
export function allowHeader(methods: readonly string[]): string {
  return methods.flatMap((method) => (method === 'GET' ? ['GET', 'HEAD'] : [method])).join(', ');
}
