import { quoteName } from './quote.ts';

/** Who made a call, for operators. Only what shows it turns it into text, with describeCaller(). */
export interface CallSource {
  readonly host: string;
  /** `undefined` if the connection has none. */
  readonly port?: number | undefined;
  /** The authenticated role and name, such as `client 'shop'`. */
  readonly name?: string | undefined;
  /** The name that a Redis client has chosen for itself. */
  readonly clientName?: string | undefined;
  /** The process that has forwarded the call. The address is then its own, and the original caller is unknown. */
  readonly forwarder?: string | undefined;
}

/** Returns a text such as `client 'shop' named 'billing-7' at 10.0.0.5:41200`. */
export function describeCaller({ host, port, name, clientName, forwarder }: CallSource): string {
  const address = port === undefined ? host : `${host}:${port}`;
  if (forwarder !== undefined) return `forwarded by ${forwarder} at ${address}`;
  const names = [...(name ? [name] : []), ...(clientName ? [`named ${quoteName(clientName)}`] : [])];
  return names.length === 0 ? address : `${names.join(' ')} at ${address}`;
}
