import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { blocksOf } from '../harness/blocks.ts';
import { projectRoot } from '../harness/project-root.ts';
import { run } from '../harness/processes/run.ts';

const DEBIAN_PYTHON = '/usr/bin/python3';

/** Returns why Debian's gRPC tools cannot be used, or `undefined`. */
export function whyNoGrpcTools(): Promise<string | undefined> {
  return run([DEBIAN_PYTHON, '-c', 'import grpc_tools.protoc']).then(
    () => undefined,
    () => "Debian's python3-grpc-tools is not installed",
  );
}

/**
 * Generates Python code by the block of docs/grpc.md for Debian, and returns a number for each key from the bare stub.
 */
export async function callWithGeneratedStub(options: {
  folder: string;
  address: string;
  keys: readonly string[];
}): Promise<bigint[]> {
  const { folder, address, keys } = options;
  const block = blocksOf(readFileSync(join(projectRoot, 'docs', 'grpc.md'), 'utf8')).find(({ text }) =>
    text.includes(DEBIAN_PYTHON),
  );
  if (block === undefined) throw new Error(`no block of docs/grpc.md uses ${DEBIAN_PYTHON}`);
  cpSync(join(projectRoot, 'src', 'rpc', 'proto'), join(folder, 'proto'), { recursive: true });
  await run(['sh', '-ec', block.text], { cwd: folder });
  const script = join(projectRoot, 'test', 'clients', 'python', 'grpc_stub.py');
  const output = await run([DEBIAN_PYTHON, script, address, ...keys], { env: { PYTHONPATH: folder } });
  return output.trim().split('\n').map(BigInt);
}
