// `npm run interop`: other implementations use our clusters and read our files. Checks whose programs are not installed are
// skipped by name.
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { rejectArguments } from '../../bench/options.ts';
import { findTestFiles } from '../tools/test-file.ts';
import { apiVersionChecks } from './api-versions.ts';
import { Checks } from './checks.ts';
import { documentFeatures } from './client-features.ts';
import { dumpLogChecks } from './dump-log.ts';
import { emptyBatchChecks } from './empty-batches.ts';
import { findKafkaTools } from './kafka-tools.ts';
import { loginChecks } from './logins.ts';
import { patternChecks } from './patterns.ts';
import { settingChecks } from './settings.ts';
import { testKitChecks } from './test-kit.ts';
import { verifiableChecks } from './verifiable.ts';

type Print = (line: string) => void;

/** A suite that hangs must end by itself. */
const LIMIT_MS = 3_600_000;

/** These take too long for CI, or need other languages' tools, so they are not test files. */
const SUITES: Readonly<Record<string, (checks: Checks, print: Print) => Promise<void>>> = {
  'client-features': documentFeatures,
  logins: loginChecks,
  'empty-batches': emptyBatchChecks,
  patterns: patternChecks,
  async 'dump-log'(checks, print) {
    const tools = await findKafkaTools(print);
    if (typeof tools === 'string') checks.skip("Kafka's DumpLogSegments over our files", tools);
    else await dumpLogChecks(tools, checks);
  },
  'api-versions': apiVersionChecks,
  settings: settingChecks,
  recipes: testKitChecks,
  verifiable: verifiableChecks,
};

/** Resolves to whether no check has failed. */
async function runSuites(names: readonly string[]): Promise<boolean> {
  const print = (line: string): void => {
    process.stdout.write(`${line}\n`);
  };
  const checks = new Checks(print);
  for (const name of names) {
    const limit = setTimeout(() => {
      print(`FAILED  ${name} took longer than ${LIMIT_MS / 1000} s`);
      process.exit(1);
    }, LIMIT_MS);
    await SUITES[name](checks, print);
    clearTimeout(limit);
  }
  return checks.end();
}

async function main(parts: readonly string[]): Promise<void> {
  const isChosen = (name: string): boolean => parts.length === 0 || parts.some((part) => name.includes(part));
  const root = fileURLToPath(new URL('../../..', import.meta.url));
  const suites = Object.keys(SUITES).filter(isChosen);
  const sources = findTestFiles(root, 0)
    .filter(({ suite, source }) => suite === 'interop' && isChosen(source))
    .map(({ source }) => source);
  if (suites.length + sources.length === 0) {
    console.error(`No suite, and no test file that needs servers, matches ${parts.join(', ')}.`);
    process.exitCode = 1;
  }
  if (suites.length > 0 && !(await runSuites(suites))) process.exitCode = 1;
  const runner = [join(root, 'dist/test/run.js'), ...sources];
  if (sources.length > 0 && spawnSync(process.execPath, runner, { stdio: 'inherit' }).status !== 0)
    process.exitCode = 1;
}

const USAGE = `Usage: npm run interop [-- PART...]

Runs these suites, and then the test files that start real servers. With a PART, only those whose name or path contains it.

  client-features  tries what Kafka clients can do, and writes the table in src/docs/kafka/compatibility.md
  logins           lets them log in in each way, and with each mistake
  empty-batches    lets them read across the fillers of compaction, and across holes
  patterns         lets Java's consumer subscribe with a pattern that the broker resolves
  dump-log         lets Kafka's own tool check indexes and snapshots that Tidemark has written
  api-versions     compares the recorded ApiVersions response of Apache Kafka with that of a running one
  recipes          runs the test suites in Java, Python and Go that the documentation shows
  verifiable       runs Kafka's verifiable clients while brokers fail, and checks their histories

Clients and tools are fetched with Maven, pip and Go. What this machine lacks is skipped.`;

const parts = process.argv.slice(2);
if (parts.some((part) => part.startsWith('-'))) rejectArguments(USAGE);
await main(parts);
