import { describeAllRules } from './all-rules.ts';

describeAllRules('PostgreSQL', '18');
describeAllRules('MySQL', '8.4');
describeAllRules('MariaDB', '11.8');
describeAllRules('MariaDB', '11.4.5');
