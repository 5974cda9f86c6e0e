import type { Database } from '../harness/processes/mark-database.ts';
import type { Product } from '../harness/processes/sql-pool.ts';
import { describeCoverage } from './coverage.ts';
import { describeHolders } from './holders.ts';
import { describeMaintenance } from './maintenance.ts';
import { describeMigrations } from './migrations.ts';
import { describeMoves } from './moves.ts';
import { describeProtect } from './protect.ts';
import { describePurges } from './purges.ts';
import { describeRules } from './rules.ts';
import { describeSetup } from './setup.ts';
import { describeOn } from '../harness/describe-on.ts';
import { describeTryRaise } from './try-raise.ts';
import { describeUnderLoad } from './under-load.ts';

/** Declares the tests that every supported version of a database must pass. */
export function describeAllRules(product: Product, version?: string): void {
  const describeTests = (current: () => Database): void => {
    describeSetup(product, current);
    describeRules(product, current);
    describeTryRaise(product, current);
    describeCoverage(product, current, version);
    describePurges(product, current);
    describeHolders(product, current);
    describeMoves(product, current);
    describeMigrations(product, current);
    describeProtect(product, current);
    describeMaintenance(product, current);
    describeUnderLoad(product, current);
  };
  describeOn(product, describeTests, version);
}
