// Compares the tables of the documentation with the source. STORE=1 writes those of settings and metrics.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Admin } from '../../src/cluster/client/admin.ts';
import { Client } from '../../src/cluster/client/client.ts';
import { Cluster } from '../../src/cluster/cluster.ts';
import { Faults } from '../../src/cluster/faults.ts';
import { clusterProperties } from '../../src/engine/common/cluster-config.ts';
import { describeProperties, propertyNames } from '../../src/engine/common/config.ts';
import { type ErrorCode, errorCodes } from '../../src/engine/common/errors.ts';
import { hintFor, isIgnored } from '../../src/engine/common/ignored-settings.ts';
import * as limits from '../../src/engine/common/limits.ts';
import type { Metric } from '../../src/engine/common/observers.ts';
import { BROKER_COUNTERS } from '../../src/engine/common/status-types.ts';
import { Consumer } from '../../src/groups/client/consumer.ts';
import * as groupLimits from '../../src/groups/limits.ts';
import * as kafkaLimits from '../../src/kafka/limits.ts';
import { metricFamilies } from '../../src/monitor/metric-families.ts';
import { Job } from '../../src/queue/client/job.ts';
import { QUEUE_METRICS } from '../../src/queue/client/metrics.ts';
import { QUEUE_OPTIONS } from '../../src/queue/client/options.ts';
import { Queue } from '../../src/queue/client/queue.ts';
import { JOB_NOT_STORED } from '../../src/queue/client/queue-errors.ts';
import { QueueWorker } from '../../src/queue/client/worker.ts';
import * as queueLimits from '../../src/queue/limits.ts';
import * as rpcLimits from '../../src/rpc/limits.ts';
import { Producer } from '../../src/transactions/client/producer.ts';
import { SAFE_AFTER_SEND, SAFE_AFTER_SEND_BATCH } from '../engine/client/safe-codes.ts';
import { listPages, namesIn, namesInCell, readPage, tableOf, writeTable } from '../tools/examples.ts';

const page = listPages().map(readPage).join('\n');

/** Codes that brokers, the coordinator and clients use among themselves. */
const INTERNAL_CODES: readonly ErrorCode[] = [
  'BROKER_ID_NOT_REGISTERED',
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

const PUBLIC_CLASSES = [Admin, Client, Cluster, Consumer, Faults, Job, Producer, Queue, QueueWorker];

/** Asserts that a table of a page in src/docs/reference has these rows, after STORE=1 has written them. */
function assertTable(name: string, header: string, rows: string[][]): void {
  const path = `reference/${name}.md`;
  if (process.env.STORE !== undefined) writeTable(path, header, rows);
  assert.equal(tableOf(readPage(path), header), rows, 'Update it with: STORE=1 npm test -- docs/reference');
}

test('the index links to every page', () => {
  const index = readPage('README.md');
  assert.equal(
    listPages().filter((path) => path !== 'README.md' && !index.includes(`](${path})`)),
    [],
  );
});

// QueueOptions inherits most of its members.
test('the table "option of a queue" has every option that a queue accepts', () => {
  assert.equal(namesIn(page, 'option of a queue').sort(), [...QUEUE_OPTIONS].sort());
});

test('the tables of limits equal their definition', () => {
  const units: Record<string, number> = { bytes: 1, KiB: 2 ** 10, MiB: 2 ** 20, ms: 1, days: 86_400_000 };
  const rows = ['limit', 'queue limit', 'client limit']
    .flatMap((header) => tableOf(page, header))
    .map(([name, value]) => {
      const [number, unit] = value.replaceAll(',', '').split(' ');
      return [name, Number(number) * (unit === undefined ? 1 : units[unit])];
    });
  assert.equal(Object.fromEntries(rows), {
    Brokers: limits.MAX_BROKERS_PER_PROCESS,
    'Partitions per topic': limits.MAX_PARTITIONS_PER_TOPIC,
    'Partitions per cluster': limits.MAX_PARTITIONS,
    'Batch size by default': limits.DEFAULT_MESSAGE_BYTES,
    "Batch size, Tidemark's client": limits.MAX_MESSAGE_BYTES,
    'Batch size, Kafka clients': limits.MAX_LARGE_MESSAGE_BYTES,
    'Records waiting per producer': limits.MAX_WAITING_RECORDS,
    'Bytes waiting per producer': limits.MAX_WAITING_BYTES,
    'Output of one record in `exactlyOnce`': groupLimits.MAX_OUTPUT_BYTES,
    'Bytes waiting for a sync at full speed': limits.PACED_BACKLOG_BYTES,
    'Bytes waiting for a sync per broker': limits.MAX_SYNC_BACKLOG_BYTES,
    'Idempotent producers per partition': limits.MAX_PRODUCERS_PER_PARTITION,
    'Changed settings per broker': limits.MAX_BROKER_CONFIG_BYTES,
    ACLs: limits.MAX_ACLS,
    'Stored users': limits.MAX_STORED_USERS,
    'Deleted segments waiting per broker': limits.MAX_TRASH_SEGMENTS,
    'Open log files per broker': limits.MAX_OPEN_FILES,
    'Shared memory per broker': limits.TAIL_RING_BYTES,
    'Shared memory per client thread and broker':
      limits.REQUEST_CHANNEL_BYTES + limits.RESPONSE_CHANNEL_BYTES,
    'Value of a job': queueLimits.MAX_JOB_VALUE_BYTES,
    Result: queueLimits.MAX_JOB_RESULT_BYTES,
    'Steps per job': queueLimits.MAX_JOB_STEPS,
    'All steps of a job': queueLimits.MAX_JOB_STEP_BYTES,
    "Keys of a job's ancestors": queueLimits.MAX_ANCESTOR_KEYS,
    'Body of a signal': queueLimits.MAX_JOB_SIGNAL_BYTES,
    'Signals per job': queueLimits.MAX_JOB_SIGNALS,
    Progress: queueLimits.MAX_JOB_PROGRESS_BYTES,
    'Error, with its stack and causes': queueLimits.MAX_JOB_ERROR_BYTES,
    'Errors kept per job': queueLimits.MAX_JOB_ERRORS,
    'Errors in a dead letter': queueLimits.MAX_DEAD_LETTER_ERROR_BYTES,
    'Dead-letter queues in a row': queueLimits.MAX_DEAD_LETTER_HOPS,
    'Id, key or name of a job': queueLimits.MAX_JOB_NAME_BYTES,
    'Attempts or stalls': queueLimits.MAX_JOB_ATTEMPTS,
    'Priority, above or below zero': queueLimits.MAX_JOB_PRIORITY,
    Delay: queueLimits.MAX_NEW_DELAY_MS,
    'Other waiting times': queueLimits.MAX_JOB_DELAY_MS,
    'Timeout or lease': queueLimits.MAX_JOB_TIMEOUT_MS,
    'Shortest lease': queueLimits.MIN_JOB_LEASE_MS,
    'Running jobs per worker': queueLimits.MAX_JOBS_PER_WORKER,
    "List of a worker's running jobs": queueLimits.MAX_JOIN_BYTES,
    'Name of a schedule': queueLimits.MAX_SCHEDULE_NAME_BYTES,
    'All schedules of a queue': queueLimits.MAX_SCHEDULE_BYTES,
    Connections: limits.MAX_CONNECTIONS,
    'Request size, with records': kafkaLimits.MAX_REQUEST_BYTES,
    'Request size, without records': kafkaLimits.MAX_PLAIN_REQUEST_BYTES,
    'Request size without a reservation': limits.MAX_UNRESERVED_BYTES,
    'Request memory by default': limits.DEFAULT_QUEUED_REQUEST_BYTES,
    'Topics, groups or partitions per request': kafkaLimits.MAX_REQUEST_ELEMENTS,
    'Length of a group or transactional id': rpcLimits.MAX_NAME_LENGTH,
    'Assignors per group member': groupLimits.MAX_PROTOCOLS,
    'Partitions in a fetch session, beyond those of the cluster': kafkaLimits.MAX_EXTRA_SESSION_PARTITIONS,
    'Decompressed size per request': limits.MAX_DECOMPRESSED_BYTES,
    'Unread responses per connection': kafkaLimits.CONNECTION_BUFFER_BYTES,
    'Unread responses in total': kafkaLimits.LISTENER_BUFFER_BYTES,
    'Partitions in waiting fetches': kafkaLimits.MAX_WAITING_PARTITIONS,
    'Group metadata per address': groupLimits.MAX_GROUP_BYTES_PER_HOST,
  });
});

test('the table of topic properties equals their definition', () => {
  const expected = describeProperties().map((property) => [
    `\`${property.name}\``,
    property.default,
    property.memoryDefault ?? '',
    property.values.replaceAll('|', '\\|'),
    property.help,
  ]);
  assertTable('configuration', 'topic property', expected);
});

test('the table of cluster properties equals their definition', () => {
  const expected = Object.entries(clusterProperties).map(([name, property]) => [
    `\`${name}\``,
    String(property.default),
    property.help,
  ]);
  assertTable('configuration', 'cluster property', expected);
});

test('the table of ignored settings has all of them, with what applies instead', () => {
  // Settings with the same hint share a row. Those without one come last, and are grouped by prefix.
  const rowKeyOf = (name: string) =>
    hintFor(name) || /^(controller|group|log|metadata|replica|share)\./.exec(name)?.[0];
  const ignored = propertyNames(clusterProperties).filter(isIgnored).sort();
  const keys = new Set([...ignored.filter(hintFor), ...ignored].map(rowKeyOf));
  const expected = Array.from(keys, (key) => {
    const names = ignored.filter((name) => rowKeyOf(name) === key);
    return [names.map((name) => `\`${name}\``).join(', '), hintFor(names[0])];
  });
  assertTable('configuration', 'ignored setting', expected);
});

test('the table of errors has every code that users meet, and whether it is retriable', () => {
  const expected = (Object.keys(errorCodes) as ErrorCode[])
    .filter((code) => !INTERNAL_CODES.includes(code))
    .map((code) => [code, errorCodes[code].retriable ? 'yes' : '']);
  const rows = tableOf(page, 'code').flatMap(([cell, retriable]) =>
    namesInCell(cell).map((code) => [code, retriable]),
  );
  assert.equal(Object.fromEntries(rows), Object.fromEntries(expected));
});

test('the codes after which a send may be repeated are those that the checkers and `queues send` rely on', () => {
  const [send, sendBatch, sendJob] = tableOf(readPage('reference/errors.md'), 'call').map(([, codes]) =>
    namesInCell(codes),
  );
  assert.equal([send, sendBatch], [SAFE_AFTER_SEND.toSorted(), SAFE_AFTER_SEND_BATCH]);
  assert.equal(sendJob, JOB_NOT_STORED);
});

test('the tables of metrics equal their definition', () => {
  const rowOf = ({ name, labels, help }: Metric) => [
    `\`${name}\``,
    labels.map((label) => `\`${label}\``).join(', '),
    help,
  ];
  const ofQueues = QUEUE_METRICS.filter(({ name }) => !metricFamilies.some((family) => family.name === name));
  const counters = Object.entries(BROKER_COUNTERS).map(([name, help]) => [`\`${name}\``, help]);
  assertTable('metrics', 'metric', metricFamilies.map(rowOf));
  assertTable('metrics', 'queue metric', ofQueues.map(rowOf));
  assertTable('metrics', 'counter', counters);
});

test('the documentation mentions every public method', () => {
  const internal = [
    'constructor',
    'abandon',
    'alterBroker',
    'attachHttp',
    'authenticator',
    'tcpListeners',
    'describeBrokers',
    'hasWork',
    'workChanged',
    'isWorking',
    'closeFully',
    'commitIn',
    'decodeSchedule',
    'endNow',
    'endTransactions',
    'onClosed',
    'listAvailableGroups',
    'listStored',
    'sendCopy',
    'sendEncoded',
    'sendIn',
    'warn',
    'prepareChild',
    'removeAllListeners',
  ];
  for (const { prototype } of PUBLIC_CLASSES) {
    for (const name of Object.getOwnPropertyNames(prototype))
      if (!internal.includes(name)) assert.match(page, new RegExp(`\\b${name}\\b`), name);
  }
});

test.run();
