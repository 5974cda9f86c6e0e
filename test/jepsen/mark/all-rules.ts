import type { Database } from '../../harness/processes/mark-database.js';
import type { Product } from '../../harness/processes/sql-pool.js';
import { describeCoverage } from './coverage.js';
import { describeHolders } from './holders.js';
import { describeMaintenance } from './maintenance.js';
import { describeMigrations } from './migrations.js';
import { describeMoves } from './moves.js';
import { describeRules } from './rules.js';
import { describeSetup } from './setup.js';
import { describeOn } from './suite.js';
import { describeTryRaise } from './try-raise.js';
import { describeUnderLoad } from './under-load.js';

/** Declares the tests that every supported version of a database must pass. */
export function describeAllRules(product: Product, version?: string): void {
  const describeTests = (current: () => Database): void => {
    describeSetup(product, current);
    describeRules(product, current);
    describeTryRaise(product, current);
    describeCoverage(product, current);
    describeHolders(product, current);
    describeMoves(product, current);
    describeMigrations(product, current);
    describeMaintenance(product, current);
    describeUnderLoad(product, current);
  };
  describeOn(product, describeTests, version);
}
