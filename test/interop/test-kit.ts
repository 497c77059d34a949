// Tests in other languages: their consumers during reset(), and the recipes of src/docs/kafka/other-languages.md.
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { startKafka } from '../../src/test-kit/index.ts';
import { until } from '../threads/fixtures.ts';
import { examplesOf, readPage } from '../tools/examples.ts';
import type { Checks } from './checks.ts';
import { CONFLUENT_KAFKA, FRANZ_GO_ADMIN, findClient, otherClients } from './other-clients.ts';
import { isInstalled, runProgram } from './programs.ts';
import type { Connect } from './tested-client.ts';

const STEP_LIMIT_MS = 300_000;
const RECORDS_LIMIT_MS = 60_000;
const COMMAND = fileURLToPath(new URL('../../package/cli.js', import.meta.url));

const artifact = (tag: string, name: string): string => {
  const [group, id, version] = name.split(':');
  return `<${tag}><groupId>${group}</groupId><artifactId>${id}</artifactId><version>${version}</version></${tag}>`;
};

const POM = `<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId><artifactId>orders</artifactId><version>1</version>
  <properties><maven.compiler.source>17</maven.compiler.source><maven.compiler.target>17</maven.compiler.target></properties>
  <dependencies>
    ${artifact('dependency', 'org.apache.kafka:kafka-clients:4.4.0')}
    ${artifact('dependency', 'org.junit.jupiter:junit-jupiter:5.11.4')}
  </dependencies>
  <build><plugins>
    ${artifact('plugin', 'org.apache.maven.plugins:maven-compiler-plugin:3.13.0')}
    ${artifact('plugin', 'org.apache.maven.plugins:maven-surefire-plugin:3.5.2')}
  </plugins></build>
</project>`;

/** The words of each step are separated by spaces. The last step prints `passed`. */
const RECIPES = [
  {
    language: 'java',
    probe: ['mvn', '--version'],
    file: 'src/test/java/OrdersTest.java',
    project: { 'pom.xml': POM },
    steps: ['mvn -B test'],
    passed: /Tests run: 1, Failures: 0, Errors: 0, Skipped: 0/,
  },
  {
    language: 'python',
    probe: ['python3', '--version'],
    file: 'test_orders.py',
    project: {},
    steps: [
      `python3 -m pip install --quiet --target .packages pytest confluent-kafka==${CONFLUENT_KAFKA}`,
      'PYTHONPATH=.packages python3 -m pytest test_orders.py',
    ],
    passed: /1 passed/,
  },
  {
    language: 'go',
    probe: ['go', 'version'],
    file: 'orders_test.go',
    project: { 'go.mod': 'module orders\n' },
    steps: [`go get github.com/twmb/franz-go/pkg/kadm@v${FRANZ_GO_ADMIN}`, 'go test -v -count=1 .'],
    passed: /--- PASS: TestAnOrderArrives/,
  },
] as const;

export async function testKitChecks(checks: Checks, print: (line: string) => void): Promise<void> {
  for (const name of otherClients) {
    const connect = await findClient(name, print);
    const title = `${name}: consumers with and without a group stay connected during reset()`;
    if (typeof connect === 'string') checks.skip(title, connect);
    else await checks.check(title, () => checkReset(connect));
  }
  for (const recipe of RECIPES) {
    const [program, ask] = recipe.probe;
    const title = `the recipe for a test suite in ${recipe.language}`;
    if (await isInstalled(program, ask)) await checks.check(title, () => runRecipe(recipe));
    else checks.skip(title, `${program} is missing`);
  }
}

async function checkReset(connect: Connect): Promise<void> {
  const kafka = await startKafka({ topics: { grouped: 1 } });
  const client = await connect(kafka.brokers);
  try {
    await kafka.cluster.admin.createTopic('assigned');
    await client.listen?.('grouped', 'g');
    const received = await client.listen?.('assigned');
    assert.ok(received);
    const producer = kafka.cluster.producer();
    const sent: string[] = [];
    for (let round = 0; round < 3; round++) {
      for (const topic of ['grouped', 'assigned']) {
        await producer.send(topic, { value: `${round} ${topic}` });
        sent.push(`${round} ${topic}`);
        assert.is((await kafka.records(topic)).length, 1);
      }
      await until(
        `round ${round} is read`,
        async () => (await received()).length >= sent.length,
        RECORDS_LIMIT_MS,
      );
      assert.equal((await received()).sort(), sent.sort());
      await kafka.waitForGroup('g', { timeoutMs: RECORDS_LIMIT_MS });
      await kafka.reset();
    }
  } finally {
    await client.close();
    await kafka.close();
  }
}

async function runRecipe({
  language,
  file,
  project,
  steps,
  passed,
}: (typeof RECIPES)[number]): Promise<void> {
  const examples = examplesOf(readPage('kafka/other-languages.md'), language);
  assert.is(examples.length, 1);
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-recipe-'));
  const pidFile = join(directory, 'pid');
  const command = `#!/bin/sh\necho $$ > '${pidFile}'\nexec '${process.execPath}' '${COMMAND}' "$@"\n`;
  writeFileSync(pidFile, '');
  /** Returns whether the command was still running. */
  const kill = (): boolean => {
    const pid = Number(readFileSync(pidFile, 'utf8'));
    try {
      return pid > 0 && process.kill(pid, 'SIGKILL');
    } catch {
      return false;
    }
  };
  try {
    const files = { ...project, [file]: examples[0].program, 'bin/tidemark': command };
    for (const [path, text] of Object.entries(files)) {
      mkdirSync(dirname(join(directory, path)), { recursive: true });
      writeFileSync(join(directory, path), text, { mode: 0o755 });
    }
    let output = '';
    for (const step of steps) {
      const args = [`PATH=${join(directory, 'bin')}:${process.env.PATH}`, ...step.split(' ')];
      const end = await runProgram('env', args, STEP_LIMIT_MS, directory);
      assert.is(end.code, 0, `${step}\n${`${end.output}${end.errors}`.slice(-2_000)}`);
      ({ output } = end);
    }
    assert.match(output, passed);
    assert.not.ok(kill(), 'the suite has left its brokers running');
  } finally {
    kill();
    rmSync(directory, { recursive: true, force: true });
  }
}
