// Mocha loads this before the files of the job that runs every seed.
import { ALL_SEEDS_VARIABLE } from '../harness/seeds.ts';

process.env[ALL_SEEDS_VARIABLE] = 'true';
