import { describeMistakes } from './mark/mistakes.js';
import { describeOn } from './mark/suite.js';

describeOn('PostgreSQL', describeMistakes);
