import { runInNewContext } from 'node:vm';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  HALF_OF_REPLICAS,
  type PropertyName,
  type TopicConfigInput,
  topicConfig,
  topicDefaults,
  topicProperties,
} from '../../../src/engine/common/config.ts';
import { kafkaSetting } from '../../../src/engine/common/kafka-settings.ts';
import { DEFAULT_MESSAGE_BYTES } from '../../../src/engine/common/limits.ts';
import { rejection } from '../client/error-assertions.ts';

/** For arguments that the types forbid. */
const anything = (input: unknown): TopicConfigInput => input as TopicConfigInput;

test('without a configuration the defaults hold', () => {
  const config = topicConfig(undefined);
  assert.equal(config, topicConfig({}));
  assert.is(config['max.message.bytes'], DEFAULT_MESSAGE_BYTES);
  assert.is(config['min.insync.replicas'], HALF_OF_REPLICAS);
});

test('given properties override the base, which does not change', () => {
  const base = topicConfig({ 'min.insync.replicas': 2, 'retention.bytes': -1 });
  const before = { ...base };
  const config = topicConfig({ 'min.insync.replicas': 3, 'segment.bytes': undefined }, base);
  assert.equal(config, { ...base, 'min.insync.replicas': 3 });
  assert.equal(base, before);
  assert.is(topicConfig(undefined, base), base);
});

test('every number has bounds, and a value beyond them is rejected unless Kafka accepts it', () => {
  const effective = (name: string, value: unknown) =>
    topicConfig(anything({ [name]: value }))[name as PropertyName];
  const acceptedBelow = ['max.message.bytes', 'producer.id.expiration.ms', 'retention.bytes'];
  for (const [name, property] of Object.entries(topicProperties)) {
    if (property.kind !== 'whole number') continue;
    const { min, max } = property;
    for (const value of [min, max]) {
      assert.is(effective(name, value), value);
      assert.is(effective(name, ` ${value}`), value);
    }
    const isAcceptedAbove = kafkaSetting(name) !== undefined && max !== 2 ** 31 - 1;
    const beyond = [min - 1, `${min - 1}`, max + 1].filter((value) => {
      const isAccepted = Number(value) < min ? acceptedBelow.includes(name) : isAcceptedAbove;
      if (isAccepted) assert.is(effective(name, value), Number(value) < min ? min : max);
      return !isAccepted;
    });
    const wrong = [...beyond, `${2n ** 63n}`, min + 0.5, NaN, Infinity, '', '1e3', '0x80', '12.5', 'many'];
    for (const value of [...wrong, null, true, 1n, {}, [128]]) {
      const message = new RegExp(`^'${name}' must be a whole number from ${min} to ${max}; got `);
      assert.throws(
        () => effective(name, value),
        rejection('INVALID_CONFIG', message),
        `${name} ${String(value)}`,
      );
    }
  }
});

test("Kafka's largest number means no bound, for properties that can do without", () => {
  const largest = '9223372036854775807';
  const config = topicConfig({ 'max.compaction.lag.ms': largest, 'retention.ms': largest });
  assert.is(config['max.compaction.lag.ms'], Number.MAX_SAFE_INTEGER);
  assert.is(config['retention.ms'], Number.MAX_SAFE_INTEGER);
  assert.throws(
    () => topicConfig({ 'segment.bytes': largest }),
    rejection('INVALID_CONFIG', /'segment.bytes' must be a whole number from/),
  );
});

test('a fraction is a number or string from 0 to 1', () => {
  for (const [value, expected] of [
    [0, 0],
    [1, 1],
    [0.25, 0.25],
    ['0.75', 0.75],
    ['.5', 0.5],
    ['1', 1],
  ]) {
    const config = topicConfig(anything({ 'min.cleanable.dirty.ratio': value }));
    assert.is(config['min.cleanable.dirty.ratio'], expected);
  }
  for (const value of [-0.1, 1.1, NaN, '', '-0.1', '1.5', 'half', null, true, []]) {
    assert.throws(
      () => topicConfig(anything({ 'min.cleanable.dirty.ratio': value })),
      rejection('INVALID_CONFIG', /^'min.cleanable.dirty.ratio' must be a number from 0 to 1; got /),
      String(value),
    );
  }
});

test('a choice accepts its listed values only', () => {
  const rejected: [string, unknown, RegExp][] = [
    [
      'message.timestamp.type',
      'createtime',
      /must be one of 'CreateTime', 'LogAppendTime'; got 'createtime'/,
    ],
    ['message.timestamp.type', 0, /must be one of 'CreateTime', 'LogAppendTime'; got 0/],
    [
      'cleanup.policy',
      'keep',
      /must be one of 'delete', 'compact', 'compact,delete', 'delete,compact', 'queue', ''; got 'keep'/,
    ],
    ['cleanup.policy', ['delete', 1], /must be one of 'delete'/],
    ['cleanup.policy', 'delete,', /must be one of 'delete'/],
  ];
  for (const [name, value, message] of rejected) {
    assert.throws(() => topicConfig(anything({ [name]: value })), rejection('INVALID_CONFIG', message));
  }
  assert.is(
    topicConfig({ 'message.timestamp.type': 'LogAppendTime' })['message.timestamp.type'],
    'LogAppendTime',
  );
});

test('cleanup.policy accepts both policies as a string or an array, and keeps their order', () => {
  for (const value of [
    'delete,compact',
    ' delete , compact ',
    ['delete', 'compact'],
    'delete,compact,delete',
  ])
    assert.is(topicConfig(anything({ 'cleanup.policy': value }))['cleanup.policy'], 'delete,compact');
  assert.is(topicConfig({ 'cleanup.policy': 'compact,delete' })['cleanup.policy'], 'compact,delete');
  assert.is(topicConfig({ 'cleanup.policy': ['compact'] })['cleanup.policy'], 'compact');
  for (const value of ['delete', 'delete,delete'])
    assert.is(topicConfig(anything({ 'cleanup.policy': value }))['cleanup.policy'], 'delete');
  assert.is(topicConfig({ 'cleanup.policy': [] })['cleanup.policy'], '');
});

test("Kafka's other settings are validated by their type and range, and stay out of the configuration", () => {
  const cases: [name: string, valid: unknown[], invalid: unknown[]][] = [
    ['compression.type', ['zstd', ' producer '], ['ZSTD', 'none', '']],
    ['compression.gzip.level', [-1, 1, '9'], [0, -2, 10, 1.5]],
    ['flush.ms', [0, `${2n ** 63n - 1n}`], [-1, `${2n ** 63n}`, null, {}]],
    ['segment.index.bytes', [1_024, 2 ** 31 - 1], [3, 2 ** 31]],
    ['preallocate', [true, 'FALSE'], ['yes', 1]],
    ['leader.replication.throttled.replicas', ['', '*', '0:1, 1:2'], ['0', '0:1,', '0:1,'.repeat(10_000)]],
  ];
  for (const [name, valid, invalid] of cases) {
    for (const value of valid) assert.equal(topicConfig(anything({ [name]: value })), topicConfig(undefined));
    for (const value of invalid)
      assert.throws(
        () => topicConfig(anything({ [name]: value })),
        rejection('INVALID_CONFIG', new RegExp(name)),
      );
  }
});

test('two properties that contradict each other are rejected', () => {
  const base = topicConfig({ 'max.compaction.lag.ms': 1_000 });
  assert.throws(
    () => topicConfig({ 'min.compaction.lag.ms': 1_001 }, base),
    rejection(
      'INVALID_CONFIG',
      /'min.compaction.lag.ms' must not be above 'max.compaction.lag.ms'; .* 1001 and 1000/,
    ),
  );
  assert.is(topicConfig({ 'min.compaction.lag.ms': 1_000 }, base)['min.compaction.lag.ms'], 1_000);
});

test('by default memory is bounded by size, and disks by time', () => {
  const memory = topicDefaults('memory');
  assert.is(memory['retention.bytes'], 64 * 1024 * 1024);
  assert.is(memory['retention.ms'], -1);
  assert.is(memory['segment.bytes'], 4 * 1024 * 1024);
  for (const durability of ['os', 'fsync'] as const) {
    const disk = topicDefaults(durability);
    assert.is(disk['retention.bytes'], -1);
    assert.is(disk['retention.ms'], 7 * 24 * 3_600_000);
    assert.is(disk['segment.bytes'], 64 * 1024 * 1024);
    assert.equal(topicConfig({}, disk), disk);
  }
});

test('every fixed default is a valid value', () => {
  for (const durability of ['memory', 'os'] as const) {
    const defaults = topicDefaults(durability);
    const { 'min.insync.replicas': _, ...fixed } = defaults;
    assert.equal(topicConfig(fixed), defaults);
  }
});

test('a misspelt property is rejected with a suggestion', () => {
  const meant: Record<string, string> = {
    'min.insync.replica': 'min.insync.replicas',
    'min.in.sync.replicas': 'min.insync.replicas',
    'max.mesage.bytes': 'max.message.bytes',
    'Retention.Bytes': 'retention.bytes',
    'segment.byte': 'segment.bytes',
    prealocate: 'preallocate',
    'message.max.bytes': 'max.message.bytes',
  };
  for (const [name, right] of Object.entries(meant)) {
    assert.throws(
      () => topicConfig(anything({ [name]: 1 })),
      rejection('INVALID_CONFIG', new RegExp(`Unknown property '${name}'. Did you mean '${right}'`)),
      name,
    );
  }
});

test('an unknown property is rejected with the command that lists all', () => {
  for (const name of ['compression.codec', 'x', 'toString', '__proto__x', 'constructor', 'hasOwnProperty']) {
    assert.throws(
      () => topicConfig(anything({ [name]: 1 })),
      rejection(
        'INVALID_CONFIG',
        /^Unknown property '[^']+'\.( Did you mean '.+'\?| `npx tidemark topic-properties` lists .*\.)$/,
      ),
      name,
    );
  }
  assert.throws(
    () => topicConfig(anything({ zookeeper: 1 })),
    rejection('INVALID_CONFIG', /'zookeeper'\. `npx tidemark topic-properties` lists all/),
  );
});

test('only a plain object is a configuration', () => {
  const lists = [[], [1], ['retention.ms', 1]];
  const entries = [
    new Map([['retention.ms', 1]]),
    new Set(),
    new Date(),
    /x/,
    new Uint8Array(1),
    new (class {})(),
  ];
  for (const input of [null, 1, 'min.insync.replicas=2', true, () => 1, ...lists, ...entries]) {
    assert.throws(() => topicConfig(anything(input)), rejection('INVALID_CONFIG', /must be a plain object/));
  }
  topicConfig(Object.assign(Object.create(null), { 'retention.ms': 1 }));
  topicConfig(runInNewContext("({ 'retention.ms': 1 })"));
});

test.run();
