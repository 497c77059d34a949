// `npm run interop`: other implementations use our clusters and read our files. Checks whose programs are not installed are
// skipped by name.
import { rejectArguments } from '../../bench/options.ts';
import { Checks } from './checks.ts';
import { documentFeatures } from './client-features.ts';
import { dumpLogChecks } from './dump-log.ts';
import { findKafkaTools } from './kafka-tools.ts';
import { loginChecks } from './logins.ts';

/** A run that hangs must end by itself. */
const LIMIT_MS = 600_000;

async function main(): Promise<void> {
  const print = (line: string): void => {
    process.stdout.write(`${line}\n`);
  };
  const limit = setTimeout(() => {
    print(`FAILED  the run took longer than ${LIMIT_MS / 1000} s`);
    process.exit(1);
  }, LIMIT_MS);
  const checks = new Checks(print);
  await documentFeatures(checks, print);
  await loginChecks(checks, print);
  const tools = await findKafkaTools(print);
  if (typeof tools === 'string') checks.skip("Kafka's DumpLogSegments over our files", tools);
  else await dumpLogChecks(tools, checks);
  clearTimeout(limit);
  process.exitCode = checks.end() ? 0 : 1;
}

const USAGE = `Usage: npm run interop [-- everywhere]

Tries what Kafka clients can do with a cluster, and writes the table of them in src/docs/kafka/README.md. Lets them log in
in each way, and with each mistake. Then it lets Kafka's own tool read files that Tidemark has written. Clients and tools are fetched with Maven, pip and Go, and what
this machine lacks is skipped.

With "everywhere", it tests our own client instead, also against Apache Kafka. That has its own --help.`;

if (process.argv[2] === 'everywhere') {
  process.argv.splice(2, 1);
  await import('../everywhere/main.ts');
} else {
  rejectArguments(USAGE);
  await main();
}
