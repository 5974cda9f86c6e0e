import { expect } from 'chai';
import { SilenceDetector, SILENT_MS } from '../../../../src/rpc/client/keepalive.ts';

describe('SilenceDetector', () => {
  it('reports a dead connection when consecutive short timeouts add up to SILENT_MS', () => {
    const silence = new SilenceDetector();
    silence.onReply(1_000);
    const givenUp = [1_250, 1_500, 1_750, 2_000].map((nowMs) => silence.onTimeout(nowMs - 249, nowMs, nowMs));
    expect(givenUp).to.deep.equal([false, false, false, true]);
  });

  it('restarts the silence period on a reply to any call', () => {
    const silence = new SilenceDetector();
    expect(silence.onTimeout(0, SILENT_MS - 1, SILENT_MS - 1)).to.equal(false);
    silence.onReply(SILENT_MS);
    expect(silence.onTimeout(SILENT_MS - 1, 10 * SILENT_MS, 10 * SILENT_MS)).to.equal(false);
    expect(silence.onTimeout(SILENT_MS + 1, 2 * SILENT_MS, 2 * SILENT_MS)).to.equal(false);
  });

  it('ignores the first timeout that fires late, because the local process may have stalled', () => {
    const silence = new SilenceDetector();
    expect(silence.onTimeout(0, SILENT_MS, SILENT_MS + 500)).to.equal(false);
    expect(silence.onTimeout(0, SILENT_MS, 5 * SILENT_MS)).to.equal(true);
  });

  it('backs off up to 16 s on each replaced connection, and resets on a reply', () => {
    const silence = new SilenceDetector();
    const lifeOf = (beganMs: number): number => {
      let nowMs = beganMs;
      do nowMs += 100;
      while (!silence.onTimeout(beganMs, nowMs, nowMs));
      silence.onReplaced(nowMs);
      return nowMs - beganMs;
    };
    let atMs = 1;
    const lives = Array.from({ length: 6 }, () => {
      const life = lifeOf(atMs);
      atMs += life + 1;
      return life;
    });
    expect(lives).to.deep.equal([900, 2_000, 4_000, 8_000, 16_000, 16_000]);
    silence.onReply(atMs);
    expect(lifeOf(atMs + 1)).to.equal(900);
  });
});
