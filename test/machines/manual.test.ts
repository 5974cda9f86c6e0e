import { expect } from 'chai';
import { commandsOf } from './manual.ts';

const COMMANDS_MAX = 15;

describe('the setup of a fleet in the manual', () => {
  it(`takes at most ${COMMANDS_MAX} commands, even with one on each machine that installs Node`, () => {
    const commands = commandsOf('Create a fleet');
    for (const command of commands) expect(command, 'one command a line').not.to.match(/[;&|`]|\$\(/);
    expect(commands.length + 3).to.be.at.most(COMMANDS_MAX);
  });
});
