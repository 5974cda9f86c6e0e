import { describeAllRules } from './all-rules.ts';

for (const product of ['PostgreSQL', 'MySQL', 'MariaDB'] as const) describeAllRules(product);
