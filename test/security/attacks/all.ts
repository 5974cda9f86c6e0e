import type { Attack } from '../attack.ts';
import { CONNECTION_ATTACKS } from './connections.ts';
import { MESSAGE_ATTACKS } from './messages.ts';
import { OPERATION_ATTACKS } from './operations.ts';
import { STREAM_ATTACKS } from './streams.ts';
import { nextTurn } from '../../harness/until.ts';

/**
 * What is measured when nobody attacks: where this misses its bounds, the machine is too busy for any of the others to
 * say something.
 */
const NOBODY: Attack = {
  name: 'nobody',
  what: 'no attack at all: what the machine itself does to the figures',
  run: ({ note }) => Promise.resolve(note('nothing')),
};

/**
 * A neighbour who never comes near the server: what an abuser does to the figures by having a processor of its own to
 * itself.
 */
const NEIGHBOUR: Attack = {
  name: 'neighbour',
  what: 'no attack either: a process that computes, on a machine that it shares',
  run: async ({ note }) => {
    for (;;) {
      for (const endMs = performance.now() + 50; performance.now() < endMs;) note('rounds');
      await nextTurn();
    }
  },
};

export const ATTACKS: readonly Attack[] = [
  NOBODY,
  NEIGHBOUR,
  ...CONNECTION_ATTACKS,
  ...STREAM_ATTACKS,
  ...MESSAGE_ATTACKS,
  ...OPERATION_ATTACKS,
];
