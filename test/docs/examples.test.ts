// time limit: 180 s
// only in test:all: it runs all examples of a page
// Whatever the guide to the API claims about names, defaults and results is checked here.
import { readdirSync, readFileSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Admin } from '../../src/cluster/client/admin.ts';
import { Client } from '../../src/cluster/client/client.ts';
import { Cluster } from '../../src/cluster/cluster.ts';
import { Faults } from '../../src/cluster/faults.ts';
import { Producer } from '../../src/engine/client/producer.ts';
import { clusterProperties } from '../../src/engine/common/cluster-config.ts';
import { describeProperties } from '../../src/engine/common/config.ts';
import { type ErrorCode, errorCodes } from '../../src/engine/common/errors.ts';
import { Consumer } from '../../src/groups/client/consumer.ts';
import { metricFamilies } from '../../src/monitor/metric-families.ts';
import { DeadLetters } from '../../src/queue/client/dead-letters.ts';
import { Job } from '../../src/queue/client/job.ts';
import { Queue } from '../../src/queue/client/queue.ts';
import { QueueWorker } from '../../src/queue/client/worker.ts';
import { examplesOf, runExample, tableOf } from '../tools/examples.ts';

const DOCS = new URL('../../../src/docs/', import.meta.url);
/** Pages whose examples other test files run. */
const TESTED_ELSEWHERE = ['kafka/security.md', 'kafka/testing.md', 'operations/processes.md'];

const page = readdirSync(DOCS, { recursive: true, encoding: 'utf8' })
  .filter((path) => path.endsWith('.md') && !TESTED_ELSEWHERE.includes(path))
  .map((path) => readFileSync(new URL(path, DOCS), 'utf8'))
  .join('\n');

/** Codes that brokers, the coordinator and clients use among themselves. */
const INTERNAL_CODES: readonly ErrorCode[] = [
  'BROKER_ID_NOT_REGISTERED',
  'DUPLICATE_BROKER_REGISTRATION',
  'DUPLICATE_RESOURCE',
  'DUPLICATE_SEQUENCE_NUMBER',
  'ELECTION_NOT_NEEDED',
  'FENCED_MEMBER_EPOCH',
  'FETCH_SESSION_ID_NOT_FOUND',
  'INVALID_FETCH_SESSION_EPOCH',
  'GROUP_SUBSCRIBED_TO_TOPIC',
  'INELIGIBLE_REPLICA',
  'INVALID_GROUP_ID',
  'INVALID_PRODUCER_ID_MAPPING',
  'INVALID_REGULAR_EXPRESSION',
  'INVALID_REQUIRED_ACKS',
  'INVALID_SESSION_TIMEOUT',
  'INVALID_UPDATE_VERSION',
  'MEMBER_ID_REQUIRED',
  'NONE',
  'OFFSET_METADATA_TOO_LARGE',
  'OPERATION_NOT_ATTEMPTED',
  'SECURITY_DISABLED',
  'STALE_BROKER_EPOCH',
  'STALE_MEMBER_EPOCH',
  'TRANSACTIONAL_ID_NOT_FOUND',
  'TRANSACTION_COORDINATOR_FENCED',
  'UNKNOWN_TOPIC_ID',
  'UNRELEASED_INSTANCE_ID',
  'UNSUPPORTED_ASSIGNOR',
  'UNSTABLE_OFFSET_COMMIT',
  'UNSUPPORTED_FOR_MESSAGE_FORMAT',
];

const PUBLIC_CLASSES = [
  Admin,
  Client,
  Cluster,
  Consumer,
  DeadLetters,
  Faults,
  Job,
  Producer,
  Queue,
  QueueWorker,
];

/** The names in backticks in a table's first column. */
function namesIn(header: string): string[] {
  return tableOf(page, header).flatMap(([cell]) =>
    Array.from(cell.matchAll(/`([^`]+)`/g), ([, name]) => name),
  );
}

/** The public type declarations of a module, as a user's editor sees them. */
function declarationsOf(module: string): string {
  return readFileSync(new URL(`../../src/${module}.d.ts`, import.meta.url), 'utf8');
}

for (const [n, { program, output }] of examplesOf(page).entries()) {
  test(`example ${n + 1} prints what the guide says`, async () => {
    const printed = await runExample(program);
    // That of tests has times in it.
    if (!program.includes("'node:test'")) assert.is(printed, output);
  });
}

for (const [header, module, type] of [
  ['option of `Cluster.start`', 'cluster/cluster-options', 'ClusterOptions'],
  ['option of `producer`', 'engine/client/producer-options', 'ProducerOptions'],
  ['option of `read`', 'engine/client/read', 'ReadOptions'],
  ['option of `consumer`', 'groups/client/consumer-options', 'ConsumerOptions'],
  ['option of `run`', 'groups/client/failure-policy', 'RunOptions'],
  ['option of a queue', 'queue/client/types', 'QueueOptions'],
  ['option of `send`', 'queue/client/types', 'SendOptions'],
  ['option of `process`', 'queue/client/types', 'ProcessOptions'],
] as const) {
  test(`the table "${header}" has every field of ${type}`, () => {
    const [, body] =
      new RegExp(`interface ${type}(?:<.*?>)? \\{(.*?)\\n\\}`, 's').exec(declarationsOf(module)) ?? [];
    const fields = Array.from(body.matchAll(/^ {4}readonly (\w+)\??:/gm), ([, name]) => name);
    assert.ok(fields.length > 0);
    assert.equal(namesIn(header).sort(), fields.sort());
  });
}

test('the table of topic properties equals their definition', () => {
  const expected = describeProperties().map((property) => [
    `\`${property.name}\``,
    property.default,
    property.memoryDefault ?? '',
    property.values.replaceAll('|', '\\|'),
    property.help,
  ]);
  assert.equal(tableOf(page, 'topic property'), expected);
});

test('the table of cluster properties equals their definition', () => {
  const expected = Object.entries(clusterProperties).map(([name, property]) => [
    `\`${name}\``,
    String(property.default),
    property.help,
  ]);
  assert.equal(tableOf(page, 'cluster property'), expected);
});

test('the table of errors has every code that users meet, and whether it is retriable', () => {
  const expected = (Object.keys(errorCodes) as ErrorCode[])
    .filter((code) => !INTERNAL_CODES.includes(code))
    .map((code) => [`\`${code}\``, errorCodes[code].retriable ? 'yes' : '']);
  const rows = tableOf(page, 'code').map(([code, retriable]) => [code, retriable]);
  assert.equal(Object.fromEntries(rows), Object.fromEntries(expected));
});

test('the table of counters has all counters', () => {
  const [, union] = /type CounterName = ([^;]+);/.exec(declarationsOf('status-types')) ?? [];
  const counters = Array.from(union.matchAll(/'(\w+)'/g), ([, name]) => name);
  assert.equal(namesIn('counter').sort(), counters.sort());
});

test('the table of metrics equals their definition', () => {
  const expected = metricFamilies.map(({ name, labels, help }) => [
    `\`${name}\``,
    labels.map((label) => `\`${label}\``).join(', '),
    help,
  ]);
  assert.equal(tableOf(page, 'metric'), expected);
});

test('the table of events has all events of a cluster', () => {
  const [, body] = /interface ClusterEvents \{(.*?)\n\}/s.exec(declarationsOf('monitor/changes')) ?? [];
  const events = Array.from(body.matchAll(/^ {4}(\w+):/gm), ([, name]) => name);
  assert.equal(namesIn('event of a cluster').sort(), events.sort());
});

test('the guide mentions every public method', () => {
  const internal = [
    'constructor',
    'abandon',
    'isWorking',
    'commitIn',
    'endWork',
    'lagHistograms',
    'onClose',
    'sendEncoded',
    'sendIn',
    'warn',
  ];
  for (const { prototype } of PUBLIC_CLASSES) {
    for (const name of Object.getOwnPropertyNames(prototype))
      if (!internal.includes(name)) assert.match(page, new RegExp(`\\b${name}\\b`), name);
  }
});

test.run();
