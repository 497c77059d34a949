// Apache Kafka and its command line tools. Maven fetches their jars once, into the system's temporary directory.
import { existsSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { isInstalled, type ProgramEnd, runProgram } from './programs.ts';

/** The dump tool of 4.3 reports a gap before the first record of every segment that does not start at offset 0. */
const TOOLS_VERSION = '3.9.1';
/** The release that Tidemark is compared with, and whose verifiable clients check it. */
export const REFERENCE_VERSION = '4.4.0';
const SCALA = '2.13';
const LOGGER_VERSION = '1.7.36';
const FETCH_LIMIT_MS = 240_000;
const TOOL_LIMIT_MS = 60_000;

const projectOf = (
  version: string,
  artifacts: readonly string[],
): string => `<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>tidemark</groupId>
  <artifactId>interop</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
${artifacts
  .map(
    (name) => `    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>${name}</artifactId>
      <version>${version}</version>
    </dependency>
`,
  )
  .join('')}    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-simple</artifactId>
      <version>${LOGGER_VERSION}</version>
    </dependency>
  </dependencies>
</project>
`;

/** The options of `java` for Kafka's classes. Their log is off by default: it would mix with the output of a tool. */
export function javaOptions(jars: string, logLevel: 'off' | 'warn' = 'off'): string[] {
  return [`-Dorg.slf4j.simpleLogger.defaultLogLevel=${logLevel}`, '-cp', join(jars, '*')];
}

export class KafkaTools {
  readonly jars: string;

  constructor(jars: string) {
    this.jars = jars;
  }

  dumpLogSegments(files: readonly string[], ...options: readonly string[]): Promise<ProgramEnd> {
    const tool = ['-Xmx256m', ...javaOptions(this.jars), 'kafka.tools.DumpLogSegments'];
    return runProgram('java', [...tool, '--files', files.join(','), ...options], TOOL_LIMIT_MS);
  }
}

/** The tools, or the reason why this machine cannot run them. */
export async function findKafkaTools(print: (line: string) => void): Promise<KafkaTools | string> {
  const found = await findKafka(TOOLS_VERSION, [], print);
  return typeof found === 'string' ? found : new KafkaTools(found.jars);
}

/** The jars of the reference release and its tools, or the reason why this machine cannot run them. */
export function findReferenceKafka(
  print: (line: string) => void,
  signal?: AbortSignal,
): ReturnType<typeof findKafka> {
  return findKafka(REFERENCE_VERSION, ['kafka-tools'], print, signal);
}

/**
 * The directory with the jars of Apache Kafka in this version, and of other artifacts of it. Or the reason why this
 * machine cannot run them.
 */
export async function findKafka(
  version: string,
  others: readonly string[],
  print: (line: string) => void,
  signal?: AbortSignal,
): Promise<{ readonly jars: string } | string> {
  if (!(await isInstalled('java', '-version'))) return 'java is missing';
  const cache = join(tmpdir(), `tidemark-interop-kafka-${version}`);
  const jars = join(cache, 'jars');
  if (!existsSync(jars)) {
    if (!(await isInstalled('mvn', '--version'))) return 'mvn is missing: it fetches the jars of Kafka';
    print(`fetching org.apache.kafka:kafka_${SCALA}:${version} into ${jars}`);
    const failure = await fetchJars(cache, jars, projectOf(version, [`kafka_${SCALA}`, ...others]), signal);
    if (failure !== undefined) return `mvn could not fetch the jars of Kafka: ${failure}`;
  }
  return { jars };
}

/**
 * Fetches into another directory and renames it at the end, so that an interrupted run leaves no incomplete
 * cache.
 */
async function fetchJars(
  cache: string,
  jars: string,
  project: string,
  signal?: AbortSignal,
): Promise<string | undefined> {
  const part = join(cache, `part-${process.pid}`);
  mkdirSync(part, { recursive: true });
  try {
    writeFileSync(join(part, 'pom.xml'), project);
    const copy = [
      'dependency:copy-dependencies',
      '-DincludeScope=runtime',
      `-DoutputDirectory=${join(part, 'jars')}`,
    ];
    const { code, output } = await runProgram(
      'mvn',
      ['-q', '-B', '-Dstyle.color=never', ...copy],
      FETCH_LIMIT_MS,
      part,
      signal,
    );
    if (code !== 0) return output.split('\n').find((line) => line.includes('ERROR')) ?? `exit code ${code}`;
    if (!existsSync(jars)) renameSync(join(part, 'jars'), jars);
    return undefined;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  } finally {
    rmSync(part, { recursive: true, force: true });
  }
}
