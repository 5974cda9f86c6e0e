import { describeMistakes } from './mistakes.ts';
import { describeOn } from './suite.ts';

describeOn('MariaDB', describeMistakes);
