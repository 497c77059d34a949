// Kafka's verifiable clients must see no anomaly while brokers fail, and must see the faults that are planted in them.
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { bundleBroker, withPlanted } from '../sim/planted-tree.ts';
import { dice } from '../tools/seed.ts';
import type { Checks } from './checks.ts';
import { findReferenceKafka } from './kafka-tools.ts';
import { runProgram } from './programs.ts';
import { javaCommand } from './servers.ts';
import { brokerFaults } from './verifiable-faults.ts';
import { type RoundOptions, type RoundResult, runRound } from './verifiable-round.ts';

const PLANTED_LIMIT_MS = 900_000;

export async function verifiableChecks(checks: Checks, print: (line: string) => void): Promise<void> {
  const found = await findReferenceKafka(print);
  if (typeof found === 'string') return checks.skip("Kafka's verifiable clients under faults", found);
  const java = await javaCommand(found.jars);
  const progress = (line: string): void => print(`        ${line}`);
  for (const protocol of ['classic', 'consumer'] as const)
    await checks.check(
      `Kafka's verifiable clients see no anomaly with group.protocol=${protocol}`,
      async () => {
        const result = await runRound({ java, protocol, seed: dice.below(1e9) }, progress);
        report(result, progress);
        assert.is(result.anomalies.length, 0, 'the histories have anomalies');
        assert.ok(result.replicasEqual, 'the replicas differ');
        assert.ok(result.aborted > 0, 'no transaction was aborted');
      },
    );
  for (const fault of brokerFaults)
    await checks.check(`their histories show ${fault.kind} if ${fault.name}`, async () => {
      progress(`planting: ${fault.name}`);
      const result = await withPlanted(fault, (built) => runIn(built, { java, protocol: 'classic' }));
      report(result, progress);
      const isFound = result.anomalies.some(
        ({ topic, kind }) => topic === fault.topic && kind === fault.kind,
      );
      assert.ok(isFound, 'the planted fault was not found');
    });
}

async function runIn(built: string, options: RoundOptions): Promise<RoundResult> {
  bundleBroker(built);
  const args = [join(built, 'test/interop/verifiable-run.js'), JSON.stringify(options)];
  const { code, output, errors } = await runProgram(process.execPath, args, PLANTED_LIMIT_MS);
  if (code !== 0) throw new Error(errors);
  return JSON.parse(output);
}

/** Prints the size of a round, and the first anomaly of each kind. */
function report(
  { acknowledged, aborted, faults, anomalies }: RoundResult,
  print: (line: string) => void,
): void {
  print(`${faults} faults, ${acknowledged} records acknowledged, ${aborted} copies aborted`);
  const kinds = anomalies.map(({ topic, kind }) => `${kind} in the ${topic}`);
  for (const kind of new Set(kinds)) {
    const count = kinds.filter((each) => each === kind).length;
    print(`${count} times ${kind}, first: ${anomalies[kinds.indexOf(kind)].message}`);
  }
}
