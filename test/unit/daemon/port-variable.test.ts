import { expect } from 'chai';
import type { NodeLog } from '../../../src/daemon/log-lines.js';
import { explainPortVariable } from '../../../src/daemon/port-variable.js';

describe('explainPortVariable', () => {
  afterEach(() => delete process.env['SEQSVR_PORT']);

  for (const [title, variable, port, expected] of [
    ['warns if SEQSVR_PORT puts gRPC on the default Redis port', '7078', 7078, ['warn portVariableDoubted']],
    ['names the ports that any other value has chosen', '8070', 8070, ['info portFromVariable']],
    ['is silent if --port overrides the variable', '7078', 7070, []],
    ['is silent if the ports are picked', '0', 0, []],
  ] as const)
    it(title, () => {
      process.env['SEQSVR_PORT'] = variable;
      const lines: string[] = [];
      const log = {
        write: (level: string, event: string) => void lines.push(`${level} ${event}`),
      } as unknown as NodeLog;
      explainPortVariable(log, { listen: `[::1]:${port}`, redisListen: `[::1]:${port + 8}` });
      expect(lines).to.deep.equal(expected);
    });
});
