// Works off the first jobs of a new process, and prints a Reply as JSON: node cold-child.js CONCURRENCY
import { replyOf } from '../measure/scenario-process.ts';
import { coldRound } from './jobs.ts';

console.log(JSON.stringify(await replyOf(() => coldRound(Number(process.argv[2])))));
