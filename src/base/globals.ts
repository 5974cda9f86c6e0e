import { TextDecoder, TextEncoder } from 'node:util';
import { nodeSetImmediate } from './clock.ts';

/** Jest's jsdom environment removes these globals of Node, which protobuf and grpc-js need. Others are left alone. */
export function restoreMissingGlobals(): void {
  for (const [name, value] of Object.entries({ TextEncoder, TextDecoder, setImmediate: nodeSetImmediate }))
    if (Reflect.get(globalThis, name) === undefined) Reflect.set(globalThis, name, value);
}
