import { expect } from 'chai';
import { isReasonFor, POLICY_ACTIONS, reasonFor } from '../../../src/model/audit-reason.ts';

describe('audit reasons', () => {
  it('reasonFor formats a pause and a resume as released stores expect them', () => {
    expect(reasonFor(POLICY_ACTIONS.pause, 'new switch')).to.equal('operator: pause: new switch');
    expect(reasonFor(POLICY_ACTIONS.resume, '')).to.equal('operator: resume');
  });

  it("isReasonFor recognises the action and ignores the operator's comment", () => {
    const reason = reasonFor(POLICY_ACTIONS.resume, 'operator: pause');
    expect([isReasonFor('resume', reason), isReasonFor('pause', reason)]).to.deep.equal([true, false]);
  });
});
