import { describeAllRules } from './mark/all-rules.js';

for (const product of ['PostgreSQL', 'MySQL', 'MariaDB'] as const) describeAllRules(product);
