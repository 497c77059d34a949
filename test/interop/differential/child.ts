// Runs rounds in a copy of the built files that has a planted fault, and prints the first difference.
import { findDifference } from './round.ts';

const { targets, seeds } = JSON.parse(process.argv[2]);
console.log((await findDifference(targets, seeds)) ?? 'There is no difference.');
