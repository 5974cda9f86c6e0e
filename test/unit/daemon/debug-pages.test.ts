import { expect } from 'chai';
import { parseConfig } from '../../../src/config/config.ts';
import { configPage } from '../../../src/daemon/debug-pages.ts';

describe('configPage', () => {
  it('redacts dataDir and the nested TLS file paths', () => {
    const tls = 'tls: {cert: /private/a.crt, key: /private/a.key, ca: /private/ca.crt, tokens: /private/tokens}';
    const config = parseConfig(
      `role: alloc\nname: a1\nlisten: '127.0.0.1:1'\nstores: ['127.0.0.1:2']\ndataDir: /private/a1\n${tls}\n`,
      'a1.yaml',
    );
    const text = JSON.stringify(configPage(config));
    expect(text).to.include('"name":"a1"').and.include('"dataDir":"(redacted)"');
    expect(text).not.to.include('private');
  });
});
