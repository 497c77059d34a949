// Works off the first jobs of a new process, and prints the round as JSON: node cold-child.js CONCURRENCY
import { coldRound } from './jobs.ts';

console.log(JSON.stringify(await coldRound(Number(process.argv[2]))));
