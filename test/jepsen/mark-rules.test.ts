import { describeRules } from './mark/rules.js';
import { describeSetup } from './mark/setup.js';
import { describeOn } from './mark/suite.js';
import { describeTryRaise } from './mark/try-raise.js';

for (const product of ['PostgreSQL', 'MySQL', 'MariaDB'] as const) {
  describeOn(product, (current) => {
    describeSetup(product, current);
    describeRules(product, current);
    describeTryRaise(product, current);
  });
}
