import { expect } from 'chai';
import * as fc from 'fast-check';
import {
  type ConfChange,
  decodeConfChange,
  encodeConfChange,
  jointAutoLeave,
  leavesJoint,
  type Transition,
} from '../../../src/raft/conf-change.ts';
import { changeOf } from '../../harness/fixtures/raft-node.ts';

const anyChange: fc.Arbitrary<ConfChange> = fc.record({
  transition: fc.constantFrom('auto', 'implicit', 'explicit'),
  steps: fc.array(
    fc.record({
      type: fc.constantFrom('addVoter', 'addLearner', 'remove', 'update'),
      nodeId: fc.integer({ min: 0, max: 2 ** 48 - 1 }),
    }),
    { maxLength: 5 },
  ),
  context: fc.uint8Array({ maxLength: 20 }),
});

describe('ConfChange', () => {
  describe('encoding', () => {
    it('round-trips any change', async () => {
      await fc.assert(
        fc.property(anyChange, (change) => {
          expect(decodeConfChange(encodeConfChange(change))).to.deep.equal(change);
        }),
      );
    });

    it('decodes from a subarray of a larger buffer', () => {
      const bytes = encodeConfChange(changeOf('v4 r1', 'explicit'));
      const frame = new Uint8Array([9, 9, 9, ...bytes, 9]);
      expect(decodeConfChange(frame.subarray(3, 3 + bytes.length))).to.deep.equal(changeOf('v4 r1', 'explicit'));
    });

    it('encodes leaving a joint configuration as zero bytes', () => {
      expect(encodeConfChange(changeOf('')).length).to.equal(0);
      expect(decodeConfChange(new Uint8Array())).to.deep.equal(changeOf(''));
    });

    it('decodes truncated input as undefined', () => {
      const bytes = encodeConfChange(changeOf('v4 l5 r3'));
      for (let length = 1; length < bytes.length; length += 1)
        expect(decodeConfChange(bytes.subarray(0, length)), `${length} bytes`).to.equal(undefined);
    });

    it('decodes an unknown transition or step type as undefined', () => {
      for (const at of [0, 3]) {
        const bytes = encodeConfChange(changeOf('v4'));
        bytes[at] = 17;
        expect(decodeConfChange(bytes), `byte ${at}`).to.equal(undefined);
      }
    });

    it('decodes random bytes as undefined or as a change that encodes to the same bytes', async () => {
      await fc.assert(
        fc.property(fc.uint8Array({ maxLength: 40 }), (bytes) => {
          const change = decodeConfChange(bytes);
          // All-default values have a shorter form.
          if (change !== undefined && bytes.some((byte) => byte > 0))
            expect([...encodeConfChange(change)]).to.deep.equal([...bytes]);
        }),
        { numRuns: 2_000 },
      );
    });
  });

  const rows: readonly { steps: string; transition: Transition; autoLeave: boolean | undefined; leaves: boolean }[] = [
    { steps: '', transition: 'auto', autoLeave: undefined, leaves: true },
    { steps: 'v4', transition: 'auto', autoLeave: undefined, leaves: false },
    { steps: 'v4 r1', transition: 'auto', autoLeave: true, leaves: false },
    { steps: 'v4', transition: 'implicit', autoLeave: true, leaves: false },
    { steps: 'v4 r1', transition: 'implicit', autoLeave: true, leaves: false },
    { steps: 'v4', transition: 'explicit', autoLeave: false, leaves: false },
    { steps: 'v4 r1', transition: 'explicit', autoLeave: false, leaves: false },
  ];
  for (const { steps, transition, autoLeave, leaves } of rows) {
    const path = leaves
      ? 'leaves a joint configuration'
      : autoLeave === undefined
        ? 'needs no joint configuration'
        : autoLeave
          ? 'enters a joint configuration with autoLeave'
          : 'enters a joint configuration without autoLeave';
    it(`a change of ${steps.split(' ').filter(Boolean).length} step(s) with transition '${transition}' ${path}`, () => {
      const change = changeOf(steps, transition);
      expect([jointAutoLeave(change), leavesJoint(change)]).to.deep.equal([autoLeave, leaves]);
    });
  }
});
