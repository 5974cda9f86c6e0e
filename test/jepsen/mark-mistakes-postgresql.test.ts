import { describeMistakes } from './mark/mistakes.ts';
import { describeOn } from './mark/suite.ts';

describeOn('PostgreSQL', describeMistakes);
