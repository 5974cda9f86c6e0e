import { describeMistakes } from './mistakes.ts';
import { describeOn } from '../harness/describe-on.ts';

describeOn('PostgreSQL', describeMistakes);
