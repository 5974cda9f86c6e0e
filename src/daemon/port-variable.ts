import type { NodeLog } from './log-lines.js';

/** Earlier examples read the Redis port from SEQSVR_PORT, and an application may share its variables with the node. */
export const PORT_VARIABLE_ADVICE = 'SEQSVR_PORT sets the gRPC port; give applications the Redis port in SEQSVR_URL';
const DEFAULT_REDIS_PORT = 7078;

/** Logs the ports of `serve` if SEQSVR_PORT has chosen them. */
export function explainPortVariable(
  log: NodeLog,
  at: { readonly listen: string; readonly redisListen?: string | undefined },
): void {
  const port = Number(at.listen.split(':').at(-1));
  const fields = { grpc: at.listen, redis: at.redisListen, advice: PORT_VARIABLE_ADVICE };
  if (isMistakenPortVariable(port)) log.write('warn', 'portVariableDoubted', fields);
  else if (port !== 0 && isFromVariable(port)) log.write('info', 'portFromVariable', fields);
}

/** Whether SEQSVR_PORT has moved the gRPC port to where applications expect the Redis port. */
export function isMistakenPortVariable(grpcPort: number): boolean {
  return grpcPort === DEFAULT_REDIS_PORT && isFromVariable(grpcPort);
}

function isFromVariable(port: number): boolean {
  return process.env['SEQSVR_PORT'] === String(port);
}
