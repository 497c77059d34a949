// `npm run interop`: other implementations use our clusters and read our files. Checks whose programs are not installed are
// skipped by name.
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { rejectArguments } from '../../bench/options.ts';
import { findTestFiles } from '../tools/test-file.ts';
import { Checks } from './checks.ts';
import { documentFeatures } from './client-features.ts';
import { dumpLogChecks } from './dump-log.ts';
import { findKafkaTools } from './kafka-tools.ts';
import { loginChecks } from './logins.ts';
import { settingChecks } from './settings.ts';
import { testKitChecks } from './test-kit.ts';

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
  await settingChecks(checks, print);
  const tools = await findKafkaTools(print);
  if (typeof tools === 'string') checks.skip("Kafka's DumpLogSegments over our files", tools);
  else await dumpLogChecks(tools, checks);
  clearTimeout(limit);
  process.exitCode = checks.end() ? 0 : 1;
}

async function checkRecipes(): Promise<void> {
  const checks = new Checks(console.log);
  await testKitChecks(checks, console.log);
  if (!checks.end()) process.exitCode = 1;
}

/** Runs the test files that need servers, or those of them whose path contains one of the parts. */
function testWithServers(parts: readonly string[]): void {
  const root = fileURLToPath(new URL('../../..', import.meta.url));
  const sources = findTestFiles(root, 0)
    .filter(
      ({ isInterop, source }) =>
        isInterop && (parts.length === 0 || parts.some((part) => source.includes(part))),
    )
    .map(({ source }) => source);
  if (sources.length === 0) console.error(`No test file that needs servers matches ${parts.join(', ')}.`);
  const runner = [join(root, 'dist/test/run.js'), ...sources];
  if (sources.length === 0 || spawnSync(process.execPath, runner, { stdio: 'inherit' }).status !== 0)
    process.exitCode = 1;
}

const USAGE = `Usage: npm run interop [-- PART...]

Runs the test files that start real servers, or those whose path contains a PART. The PART "recipes" runs the test suites
in Java, Python and Go that the documentation shows.

Without a PART, it first tries what Kafka clients can do with a cluster, and writes the table of them in
src/docs/kafka/README.md. It lets them log in in each way, and with each mistake, and lets Kafka's own tool read files
that Tidemark has written. Clients and tools are fetched with Maven, pip and Go. What this machine lacks is skipped.`;

const parts = process.argv.slice(2);
if (parts.some((part) => part.startsWith('-'))) rejectArguments(USAGE);
if (parts.length === 0) await main();
if (parts.length === 0 || parts.includes('recipes')) await checkRecipes();
const others = parts.filter((part) => part !== 'recipes');
if (parts.length === 0 || others.length > 0) testWithServers(others);
