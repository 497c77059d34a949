// With a SubscriptionPattern, Java's consumer learns only the ids of its topics, and has to ask for their names.
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { withCluster } from '../threads/fixtures.ts';
import type { Checks } from './checks.ts';
import { findReferenceKafka, javaOptions } from './kafka-tools.ts';
import { runProgram } from './programs.ts';

const CLIENT = fileURLToPath(new URL('../../../test/interop/PatternConsumer.java', import.meta.url));
const LIMIT_MS = 60_000;

export async function patternChecks(checks: Checks, print: (line: string) => void): Promise<void> {
  const name = "Java's consumer reads the topics of a SubscriptionPattern";
  const found = await findReferenceKafka(print);
  if (typeof found === 'string') return checks.skip(name, found);
  await checks.check(name, () =>
    withCluster({ brokers: 1, listen: { port: 0 } }, async (cluster) => {
      const producer = cluster.producer();
      for (const topic of ['t', 'orders-a', 'orders-b']) await producer.send(topic, { value: 'v' });
      const args = [...javaOptions(found.jars), CLIENT, cluster.addresses[0], 'orders-.*', '2'];
      const { output, errors } = await runProgram('java', args, LIMIT_MS);
      assert.is(output, 'orders-a orders-b', errors);
    }),
  );
}
