// Java's admin client tries every setting of Apache Kafka on a node of it and on Tidemark, and the answers are compared.
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { clusterConfig } from '../../src/engine/common/cluster-config.ts';
import type { TidemarkError } from '../../src/engine/common/errors.ts';
import { isIgnored } from '../../src/engine/common/ignored-settings.ts';
import { Cluster } from '../../src/index.ts';
import type { Checks } from './checks.ts';
import { findReferenceKafka, javaOptions } from './kafka-tools.ts';
import { runProgram } from './programs.ts';
import { startKafkaNode } from './servers.ts';

const CLIENT = fileURLToPath(new URL('../../../test/interop/Settings.java', import.meta.url));
const LIMIT_MS = 400_000;

/** The kinds of trials, and how many settings each must at least have covered. */
const KINDS = {
  'create topic': 30,
  'alter topic': 30,
  'alter all brokers': 250,
  'alter broker': 250,
  start: 250,
  'describe topic': 30,
  'describe broker': 250,
};

interface Trial {
  readonly kind: string;
  readonly name: string;
  /** For a description, the field that is compared. */
  readonly value: string;
  readonly kafka: string;
  readonly tidemark: string;
  readonly messages: string;
}

/** Where the answers differ on purpose. src/docs/reference/configuration.md tells users. */
const DIFFERENCES: Readonly<Record<string, (trial: Trial, all: readonly Trial[]) => boolean>> = {
  'segments may be smaller': ({ name, tidemark }) => name === 'segment.bytes' && tidemark === 'NONE',
  'a topic cannot become compacted': ({ kind, name, value, kafka }) =>
    kind.startsWith('alter') &&
    name.endsWith('cleanup.policy') &&
    value.includes('compact') &&
    kafka === 'NONE',
  'negative or very short times and sizes are rejected': ({ name, value, kafka }) =>
    /^(replica\.(fetch|lag)|broker\.session|log\.(flush|roll))\./.test(name) &&
    Number(value) <= 1 &&
    kafka === 'NONE',
  'values that would delete all records, or weaken replication or access, are rejected': ({
    name,
    value,
    kafka,
  }) =>
    /^(log\.retention\.(hours|minutes|ms)|default\.replication\.factor|max\.connections\.per\.ip)$/.test(
      name,
    ) &&
    Number(value) < 1 &&
    kafka === 'NONE',
  'Kafka checks more than the type and range when a running broker changes': (trial, all) =>
    /^alter.* brokers?$/.test(trial.kind) &&
    trial.tidemark === 'NONE' &&
    !/Cannot update these configs|only per-listener/.test(trial.messages) &&
    all.some(
      ({ kind, name, value, kafka }) =>
        kind === 'start' && name === trial.name && value === trial.value && kafka === 'NONE',
    ),
  'ignored class names, addresses and empty lists are not checked': ({ name, value, tidemark }) =>
    isIgnored(name) &&
    tidemark === 'NONE' &&
    (value === '' || /\.class(\.name)?$|^controller\.quorum\.(voters|bootstrap)/.test(name)),
  'some defaults are our own': ({ name, value, tidemark }) =>
    value === 'value' && !isIgnored(name) && tidemark !== 'missing',
};

export async function settingChecks(checks: Checks, print: (line: string) => void): Promise<void> {
  const found = await findReferenceKafka(print);
  if (typeof found === 'string') return checks.skip("Apache Kafka's settings", found);
  let trials: Trial[] = [];
  await checks.check("Java's admin client tries the settings of Apache Kafka", async () => {
    trials = await tryAll(found.jars);
  });
  if (trials.length === 0) return;
  const different = trials.filter(({ kafka, tidemark }) => kafka !== tidemark);
  const unexpected = different.filter(
    (trial) => !Object.values(DIFFERENCES).some((covers) => covers(trial, trials)),
  );
  for (const [kind, minSettings] of Object.entries(KINDS)) {
    const ofKind = (trial: Trial): boolean => trial.kind === kind;
    const settings = new Set(trials.filter(ofKind).map(({ name }) => name)).size;
    const counts = `${settings} settings, ${trials.filter(ofKind).length} trials, ${different.filter(ofKind).length} differ`;
    await checks.check(`${kind}: answered as by Apache Kafka, or as documented (${counts})`, () => {
      assert.ok(settings >= minSettings);
      const lines = unexpected.filter(ofKind).map(textOf);
      if (lines.length > 0) throw new Error(lines.join('\n'));
    });
  }
  for (const [reason, covers] of Object.entries(DIFFERENCES)) {
    const { length } = different.filter((trial) => covers(trial, trials));
    await checks.check(`${length} answers differ because ${reason}`, () => assert.ok(length > 0));
  }
}

async function tryAll(jars: string): Promise<Trial[]> {
  await using cluster = await Cluster.start({ brokers: 1, listen: { port: 0 } });
  const kafka = await startKafkaNode(jars);
  try {
    const java = ['-Xmx256m', '-XX:TieredStopAtLevel=1', ...javaOptions(jars)];
    const { code, output, errors } = await runProgram(
      'java',
      [...java, CLIENT, kafka.url, cluster.addresses[0]],
      LIMIT_MS,
    );
    if (code !== 0) throw new Error(errors);
    return output
      .trimEnd()
      .split('\n')
      .map((line) => {
        const [kind, name, value, kafka, tidemark = answerAtStart(name, value), messages = ''] =
          line.split('\t');
        return { kind, name, value, kafka, tidemark, messages };
      });
  } finally {
    await kafka.stop();
  }
}

function answerAtStart(name: string, value: string): string {
  try {
    clusterConfig({ [name]: value });
    return 'NONE';
  } catch (error) {
    return (error as TidemarkError).code;
  }
}

function textOf({ name, value, kafka, tidemark, messages }: Trial): string {
  return `${name}=${value}: Kafka ${kafka}, Tidemark ${tidemark}. ${messages.slice(0, 200)}`;
}
