// Runs one round in a copy of the built files that has a planted fault, and prints its result as JSON.
import { runRound } from './verifiable-round.ts';

console.log(JSON.stringify(await runRound(JSON.parse(process.argv[2]), () => undefined)));
