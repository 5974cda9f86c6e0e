import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import type { handleBidiStreamingCall, MethodDefinition, ServerDuplexStream } from '@grpc/grpc-js';
import type * as ProtoLoader from '@grpc/proto-loader';
import type * as Reflection from '@grpc/reflection';
import { invalid } from '../../base/errors.ts';
import { REFLECTION_METHODS } from '../auth/access.ts';
import type { Service } from './service.ts';

/** The services that users may call. The others are internal, and can change in any release. */
const PUBLIC_SERVICES = ['seqsvr.v1.SeqService', 'seqsvr.v1.RouteService', 'grpc.health.v1.Health'];
const PUBLIC_FILES = ['seqsvr/v1/seq.proto', 'grpc/health/v1/health.proto'];
/** A request names one symbol or file. Its response repeats it, so this also bounds the unsent responses. */
const REQUEST_BYTES_MAX = 1_024;

interface ReflectionMethod {
  readonly definition: MethodDefinition<unknown, unknown>;
  readonly handle: handleBidiStreamingCall<unknown, unknown>;
}

/**
 * Adds gRPC server reflection for the public ones among `services`. The library and the .proto files are loaded at the
 * first call, because most processes never get one.
 */
export function withReflection(services: readonly Service[]): Service[] {
  const served = services.flatMap(({ definition }) => Object.values(definition).map(({ path }) => path.split('/')[1]));
  let methods: ReadonlyMap<string, ReflectionMethod> | undefined;
  const reflections = REFLECTION_METHODS.map((path): Service => {
    const method = (): ReflectionMethod => {
      methods ??= loadMethods(PUBLIC_SERVICES.filter((name) => served.includes(name)));
      return methods.get(path) as ReflectionMethod;
    };
    const info: MethodDefinition<unknown, unknown> = {
      path,
      requestStream: true,
      responseStream: true,
      requestSerialize: (request) => method().definition.requestSerialize(request),
      requestDeserialize: (bytes) => method().definition.requestDeserialize(requireSmall(bytes)),
      responseSerialize: (response) => method().definition.responseSerialize(response),
      responseDeserialize: (bytes) => method().definition.responseDeserialize(bytes),
    };
    const serve = (stream: ServerDuplexStream<unknown, unknown>): void => {
      method().handle(stream);
      // The library would go on answering a caller that does not read.
      stream.on('data', () => stream.writableNeedDrain && stream.pause()).on('drain', () => stream.resume());
    };
    return { definition: { info }, implementation: { info: serve } };
  });
  return [...services, ...reflections];
}

function requireSmall(request: Buffer): Buffer {
  if (request.length <= REQUEST_BYTES_MAX) return request;
  throw invalid(`a reflection request must take at most ${REQUEST_BYTES_MAX} bytes, got ${request.length}`);
}

/** Returns the library's methods by their paths. They list `services`. */
function loadMethods(services: string[]): Map<string, ReflectionMethod> {
  const require = createRequire(import.meta.url);
  const { loadSync }: typeof ProtoLoader = require('@grpc/proto-loader');
  const { ReflectionService }: typeof Reflection = require('@grpc/reflection');
  const folder = join(dirname(require.resolve('seqsvr/package.json')), 'src/rpc/proto');
  const described = loadSync(PUBLIC_FILES, { includeDirs: [folder], keepCase: true });
  const methods = new Map<string, ReflectionMethod>();
  new ReflectionService(described, { services }).addToServer({
    addService(service, implementation) {
      for (const [name, definition] of Object.entries(service))
        methods.set(definition.path, { definition, handle: implementation[name] as ReflectionMethod['handle'] });
    },
  });
  return methods;
}
