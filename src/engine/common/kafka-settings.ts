// The topic and broker settings of Apache Kafka 4.4. `npm run interop` compares them with a running Kafka.
//
// The tables use this notation:
//
//   type:          the type of the settings that follow
//   type(valid):   the same, with the valid values: ranges for a number, and otherwise a regular expression
//   name=value     a setting and its default
//   name<a<b       the broker settings from which a topic setting inherits, in order of precedence
//
// For a list, the regular expression applies to each item. If it begins with `~`, it ignores case.

const TOPIC = `
boolean(false): remote.storage.enable=false
boolean: errors.deadletterqueue.group.enable=false preallocate=false<log.preallocate remote.log.copy.disable=false
  remote.log.delete.on.disable=false unclean.leader.election.enable=false<unclean.leader.election.enable
double(0..1): min.cleanable.dirty.ratio=0.5<log.cleaner.min.cleanable.ratio
int(-131072..22): compression.zstd.level=3<compression.zstd.level
int(-1|1..9): compression.gzip.level=-1<compression.gzip.level
int(0..): index.interval.bytes=4096<log.index.interval.bytes max.message.bytes=1048588<message.max.bytes
int(1..): min.insync.replicas=1<min.insync.replicas
int(1..17): compression.lz4.level=9<compression.lz4.level
int(1..2147483639): max.decompressed.message.bytes=2147483639<max.decompressed.message.bytes
int(1048576..): segment.bytes=1073741824<log.segment.bytes
int(4..): segment.index.bytes=10485760<log.index.size.max.bytes
list(\\*|\\d+:\\d+): follower.replication.throttled.replicas= leader.replication.throttled.replicas=
list(compact|delete): cleanup.policy=delete<log.cleanup.policy
long(-1..): remote.copy.lag.bytes=-1<log.remote.copy.lag.bytes remote.copy.lag.ms=0<log.remote.copy.lag.ms
  retention.ms=604800000<log.retention.ms<log.retention.minutes<log.retention.hours
long(-2..): local.retention.bytes=-2<log.local.retention.bytes local.retention.ms=-2<log.local.retention.ms
long(0..): delete.retention.ms=86400000<log.cleaner.delete.retention.ms
  file.delete.delay.ms=60000<log.segment.delete.delay.ms
  flush.ms=9223372036854775807<log.flush.interval.ms<log.flush.scheduler.interval.ms
  message.timestamp.after.max.ms=3600000<log.message.timestamp.after.max.ms
  message.timestamp.before.max.ms=9223372036854775807<log.message.timestamp.before.max.ms
  min.compaction.lag.ms=0<log.cleaner.min.compaction.lag.ms segment.jitter.ms=0<log.roll.jitter.ms<log.roll.jitter.hours
long(1..): flush.messages=9223372036854775807<log.flush.interval.messages
  max.compaction.lag.ms=9223372036854775807<log.cleaner.max.compaction.lag.ms
  segment.ms=604800000<log.roll.ms<log.roll.hours
long: retention.bytes=-1<log.retention.bytes
string(CreateTime|LogAppendTime): message.timestamp.type=CreateTime<log.message.timestamp.type
string(uncompressed|zstd|lz4|snappy|gzip|producer): compression.type=producer<compression.type
`;

/** Broker settings that can change while the cluster runs, for all brokers or for one. */
const CLUSTER_WIDE = `
boolean: errors.deadletterqueue.auto.create.topics.enable=false follower.fetch.last.tiered.offset.enable=false
  group.consumer.assignor.offload.enable=true group.share.assignor.offload.enable=true
  group.streams.assignor.offload.enable=true log.preallocate=false transaction.partition.verification.enable=true
  unclean.leader.election.enable=false
double(0..1): log.cleaner.min.cleanable.ratio=0.5
double: log.cleaner.io.buffer.load.factor=0.9 log.cleaner.io.max.bytes.per.second=1.7976931348623157E308
int(-131072..22): compression.zstd.level=3
int(-1|1..9): compression.gzip.level=-1
int(0..): group.consumer.assignment.interval.ms=1000 group.share.assignment.interval.ms=1000
  group.streams.assignment.interval.ms=1000 log.cleaner.io.buffer.size=524288 log.cleaner.threads=1
  log.index.interval.bytes=4096 max.connection.creation.rate=2147483647 max.connections=2147483647
  max.connections.per.ip=2147483647 message.max.bytes=1048588
int(1..): background.threads=10 min.insync.replicas=1 num.io.threads=8 num.network.threads=3
  num.recovery.threads.per.data.dir=2 num.replica.fetchers=1 producer.id.expiration.ms=86400000
  remote.fetch.max.wait.ms=500 remote.log.manager.copier.thread.pool.size=10
  remote.log.manager.expiration.thread.pool.size=10 remote.log.manager.follower.thread.pool.size=2
  remote.log.reader.threads=10
int(1..17): compression.lz4.level=9
int(1..2147483639): max.decompressed.message.bytes=2147483639
int(1048576..): log.segment.bytes=1073741824
int(4..): log.index.size.max.bytes=10485760
int(524288..): group.coordinator.cached.buffer.max.bytes=1048588 share.coordinator.cached.buffer.max.bytes=1048588
list(compact|delete): log.cleanup.policy=delete
list: config.providers= metric.reporters=org.apache.kafka.common.metrics.JmxReporter
long(-1..): log.remote.copy.lag.bytes=-1 log.remote.copy.lag.ms=0
long(-2..): log.local.retention.bytes=-2 log.local.retention.ms=-2
long(0..): log.cleaner.backoff.ms=15000 log.cleaner.delete.retention.ms=86400000 log.cleaner.min.compaction.lag.ms=0
  log.message.timestamp.after.max.ms=3600000 log.message.timestamp.before.max.ms=9223372036854775807
  log.segment.delete.delay.ms=60000 leader.replication.throttled.rate=9223372036854775807
  follower.replication.throttled.rate=9223372036854775807
  replica.alter.log.dirs.io.max.bytes.per.second=9223372036854775807
long(1..): log.cleaner.max.compaction.lag.ms=9223372036854775807 log.flush.interval.messages=9223372036854775807
  remote.list.offsets.request.timeout.ms=30000 remote.log.index.file.cache.total.size.bytes=1073741824
  remote.log.manager.copy.max.bytes.per.second=9223372036854775807
  remote.log.manager.fetch.max.bytes.per.second=9223372036854775807
long: log.cleaner.dedupe.buffer.size=134217728 log.flush.interval.ms log.retention.bytes=-1 log.retention.ms
  log.roll.jitter.ms log.roll.ms
string(CreateTime|LogAppendTime): log.message.timestamp.type=CreateTime
string(uncompressed|zstd|lz4|snappy|gzip|producer): compression.type=producer
string: errors.deadletterqueue.topic.name.prefix=dlq. max.connections.per.ip.overrides=
`;

/** Broker settings that can change while the cluster runs, but only for one broker. */
const PER_BROKER = `
class: principal.builder.class=org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder
  ssl.engine.factory.class
double: sasl.kerberos.ticket.renew.jitter=0.05 sasl.kerberos.ticket.renew.window.factor=0.8
  sasl.login.refresh.window.factor=0.8 sasl.login.refresh.window.jitter=0.05
list: cordoned.log.dirs= listeners=PLAINTEXT://:9092 sasl.enabled.mechanisms=GSSAPI
  sasl.kerberos.principal.to.local.rules=DEFAULT ssl.cipher.suites= ssl.enabled.protocols=TLSv1.2,TLSv1.3
long: sasl.kerberos.min.time.before.relogin=60000
password: sasl.jaas.config
short: sasl.login.refresh.buffer.seconds=300 sasl.login.refresh.min.period.seconds=60
string(required|requested|none): ssl.client.auth=none
string: listener.security.protocol.map=SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT
  sasl.kerberos.kinit.cmd=/usr/bin/kinit sasl.kerberos.service.name sasl.mechanism.inter.broker.protocol=GSSAPI
  ssl.endpoint.identification.algorithm=https ssl.keymanager.algorithm=SunX509 ssl.protocol=TLSv1.3 ssl.provider
  ssl.secure.random.implementation ssl.trustmanager.algorithm=PKIX
`;

/** Broker settings that can change while the cluster runs, but only with the prefix of a listener. */
const PER_LISTENER = `
password: ssl.key.password ssl.keystore.certificate.chain ssl.keystore.key ssl.keystore.password
  ssl.truststore.certificates ssl.truststore.password
string: ssl.keystore.location ssl.keystore.type=JKS ssl.truststore.location ssl.truststore.type=JKS
`;

const READ_ONLY = `
boolean: auto.create.topics.enable=true auto.leader.rebalance.enable=true controlled.shutdown.enable=true
  controller.quorum.auto.join.enable=false delete.topic.enable=true log.cleaner.enable=true
  remote.log.storage.system.enable=false sasl.oauthbearer.allow.unverified.audience=false
  sasl.oauthbearer.allow.unverified.issuer=false sasl.oauthbearer.assertion.claim.jti.include=false
  ssl.allow.dn.changes=false ssl.allow.san.changes=false transaction.two.phase.commit.enable=false
  unstable.api.versions.enable=false unstable.feature.versions.enable=false
class: alter.config.policy.class.name client.quota.callback.class create.topic.policy.class.name
  group.streams.topology.description.plugin.class sasl.client.callback.handler.class sasl.login.callback.handler.class
  sasl.login.class sasl.oauthbearer.jwt.retriever.class=org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever
  sasl.oauthbearer.jwt.validator.class=org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator
  sasl.server.callback.handler.class
double(0..0.5): remote.log.manager.task.retry.jitter=0.2
int(-1..): group.coordinator.append.linger.ms=-1 share.coordinator.append.linger.ms=-1
int(0..): add.partitions.to.txn.retry.backoff.max.ms=100 connection.failed.authentication.delay.ms=100
  controller.quorum.append.linger.ms=25 controller.quorum.election.backoff.max.ms=1000
  controller.quorum.election.timeout.ms=1000 controller.quorum.fetch.timeout.ms=2000
  controller.quorum.request.timeout.ms=2000 controller.quorum.retry.backoff.ms=20
  group.consumer.max.assignment.interval.ms=15000 group.consumer.min.assignment.interval.ms=0
  group.share.max.assignment.interval.ms=15000 group.share.min.assignment.interval.ms=0
  group.streams.initial.rebalance.delay.ms=3000 group.streams.max.assignment.interval.ms=15000
  group.streams.max.standby.replicas=2 group.streams.max.warmup.replicas=20 group.streams.min.assignment.interval.ms=0
  group.streams.num.standby.replicas=0 group.streams.num.warmup.replicas=2 log.flush.offset.checkpoint.interval.ms=60000
  log.flush.start.offset.checkpoint.interval.ms=60000 log.roll.jitter.hours=0
  max.incremental.fetch.session.cache.slots=1000 metadata.max.idle.interval.ms=500 node.id
  remote.log.metadata.custom.metadata.max.bytes=128 replica.fetch.backoff.ms=1000 replica.fetch.max.bytes=1048576
  replica.fetch.min.bytes=1 replica.fetch.response.max.bytes=10485760 replica.fetch.wait.max.ms=500
int(0..3600): sasl.oauthbearer.assertion.claim.nbf.seconds=60
int(0..500): share.coordinator.snapshot.update.records.per.snapshot=500
int(0..86400): sasl.oauthbearer.assertion.claim.exp.seconds=300
int(1..): add.partitions.to.txn.retry.backoff.ms=20 alter.log.dirs.replication.quota.window.num=11
  alter.log.dirs.replication.quota.window.size.seconds=1 controller.quorum.fetch.max.bytes=1048576
  controller.quorum.fetch.snapshot.max.bytes=1048576 controller.quota.window.num=11
  controller.quota.window.size.seconds=1 group.consumer.heartbeat.interval.ms=5000
  group.consumer.max.heartbeat.interval.ms=15000 group.consumer.max.session.timeout.ms=60000
  group.consumer.max.size=2147483647 group.consumer.min.heartbeat.interval.ms=5000
  group.consumer.min.session.timeout.ms=45000 group.consumer.session.timeout.ms=45000
  group.coordinator.background.threads=2 group.coordinator.threads=4 group.max.size=2147483647
  group.share.heartbeat.interval.ms=5000 group.share.initialize.retry.interval.ms=30000
  group.share.max.heartbeat.interval.ms=15000 group.share.max.session.timeout.ms=60000
  group.share.max.share.sessions=2000 group.share.min.heartbeat.interval.ms=5000
  group.share.min.session.timeout.ms=45000 group.share.session.timeout.ms=45000 group.streams.heartbeat.interval.ms=5000
  group.streams.max.heartbeat.interval.ms=15000 group.streams.max.session.timeout.ms=60000
  group.streams.max.size=2147483647 group.streams.min.heartbeat.interval.ms=5000
  group.streams.min.session.timeout.ms=45000 group.streams.min.task.offset.interval.ms=15000
  group.streams.session.timeout.ms=45000 group.streams.task.offset.interval.ms=60000
  kafka.metrics.polling.interval.secs=10 log.roll.hours=168 max.request.partition.size.limit=2000 metrics.num.samples=2
  num.partitions=1 offsets.commit.timeout.ms=5000 offsets.load.buffer.size=5242880 offsets.retention.minutes=10080
  offsets.topic.num.partitions=50 offsets.topic.segment.bytes=104857600 producer.id.expiration.check.interval.ms=600000
  queued.max.requests=500 quota.window.num=11 quota.window.size.seconds=1 remote.log.manager.copy.quota.window.num=11
  remote.log.manager.copy.quota.window.size.seconds=1 remote.log.manager.fetch.quota.window.num=11
  remote.log.manager.fetch.quota.window.size.seconds=1 remote.log.manager.thread.pool.size=2
  remote.log.reader.max.pending.tasks=100 replication.quota.window.num=11 replication.quota.window.size.seconds=1
  share.coordinator.cold.partition.snapshot.interval.ms=300000 share.coordinator.load.buffer.size=5242880
  share.coordinator.state.topic.num.partitions=50 share.coordinator.state.topic.prune.interval.ms=300000
  share.coordinator.state.topic.segment.bytes=104857600 share.coordinator.threads=1
  share.coordinator.write.timeout.ms=5000 socket.listen.backlog.size=50 socket.request.max.bytes=104857600
  telemetry.max.bytes=1048576 transaction.abort.timed.out.transaction.cleanup.interval.ms=10000
  transaction.max.timeout.ms=900000 transaction.remove.expired.transaction.cleanup.interval.ms=3600000
  transaction.state.log.load.buffer.size=5242880 transaction.state.log.min.isr=2 transaction.state.log.num.partitions=50
  transaction.state.log.segment.bytes=104857600 transactional.id.expiration.ms=604800000
int(1..1000): group.share.max.size=200
int(100..10000): group.share.partition.max.record.locks=2000
int(100..2000): group.share.min.partition.max.record.locks=100
int(1000..30000): group.share.min.record.lock.duration.ms=15000
int(1000..3600000): group.share.record.lock.duration.ms=30000
int(10000..): group.consumer.regex.refresh.interval.ms=600000
int(1024..): fetch.max.bytes=57671680
int(2..10): group.share.delivery.count.limit=5
int(2..5): group.share.min.delivery.count.limit=2
int(2000..10000): group.share.max.partition.max.record.locks=4000
int(30000..3600000): group.share.max.record.lock.duration.ms=60000
int(5..25): group.share.max.delivery.count.limit=10
int(500..): broker.session.timeout.ms=9000
int(8388608..): metadata.log.segment.bytes=1073741824
int: broker.heartbeat.interval.ms=2000 broker.id=-1 controller.socket.timeout.ms=30000 default.replication.factor=1
  delete.records.purgatory.purge.interval.requests=1 fetch.purgatory.purge.interval.requests=1000
  group.initial.rebalance.delay.ms=3000 group.max.session.timeout.ms=1800000 group.min.session.timeout.ms=6000
  initial.broker.registration.timeout.ms=60000 internal.metadata.log.segment.bytes
  internal.metadata.max.batch.size.in.bytes=8388608 log.retention.hours=168 log.retention.minutes
  num.replica.alter.log.dirs.threads offset.metadata.max.bytes=4096 offsets.topic.compression.codec=0
  producer.purgatory.purge.interval.requests=1000 replica.socket.receive.buffer.bytes=65536
  replica.socket.timeout.ms=30000 request.timeout.ms=30000 sasl.login.connect.timeout.ms sasl.login.read.timeout.ms
  sasl.oauthbearer.clock.skew.seconds=30 sasl.server.max.receive.size=524288
  share.coordinator.state.topic.compression.codec=0 share.fetch.purgatory.purge.interval.requests=1000
  socket.receive.buffer.bytes=102400 socket.send.buffer.bytes=102400
list(broker|controller): process.roles
list(consumer|classic|share|streams): group.coordinator.rebalance.protocols=classic,consumer,streams
list: advertised.listeners controller.listener.names controller.quorum.bootstrap.servers= controller.quorum.voters=
  early.start.listeners group.consumer.assignors=uniform,range group.share.assignors=simple
  group.streams.assignors=sticky group.streams.rack.aware.assignment.tags= kafka.metrics.reporters=
  log.dir=/tmp/kafka-logs log.dirs sasl.oauthbearer.expected.audience=
long(-1..): remote.log.index.file.cache.ttl.ms=900000
long(0..): controller.performance.always.log.threshold.ms=2000 group.streams.acceptable.recovery.lag=10000
  log.initial.task.delay.ms=30000 metadata.log.max.snapshot.interval.ms=3600000
  server.max.startup.time.ms=9223372036854775807
long(1..): delegation.token.expiry.check.interval.ms=3600000 delegation.token.expiry.time.ms=86400000
  delegation.token.max.lifetime.ms=604800000 leader.imbalance.check.interval.seconds=300
  log.dir.failure.timeout.ms=30000 log.retention.check.interval.ms=300000
  metadata.log.max.record.bytes.between.snapshots=20971520 metrics.sample.window.ms=30000
  offsets.retention.check.interval.ms=600000 remote.log.manager.task.interval.ms=30000
  remote.log.manager.task.retry.backoff.max.ms=30000 remote.log.manager.task.retry.backoff.ms=500
  unclean.leader.election.interval.ms=300000
long(100..): controller.performance.sample.period.ms=60000
long(500..): replica.lag.time.max.ms=30000
long: connections.max.idle.ms=600000 connections.max.reauth.ms=0 internal.metadata.delete.delay.millis=60000
  log.flush.scheduler.interval.ms=9223372036854775807 metadata.log.segment.ms=604800000
  metadata.max.retention.bytes=104857600 metadata.max.retention.ms=604800000 queued.max.request.bytes=-1
  replica.high.watermark.checkpoint.interval.ms=5000 sasl.login.retry.backoff.max.ms=10000
  sasl.login.retry.backoff.ms=100 sasl.oauthbearer.jwks.endpoint.refresh.ms=3600000
  sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=10000 sasl.oauthbearer.jwks.endpoint.retry.backoff.ms=100
  socket.connection.setup.timeout.max.ms=30000 socket.connection.setup.timeout.ms=10000
password: delegation.token.secret.key sasl.oauthbearer.assertion.private.key.passphrase
  sasl.oauthbearer.client.credentials.client.secret
short(1..): offsets.topic.replication.factor=3 share.coordinator.state.topic.min.isr=2
  share.coordinator.state.topic.replication.factor=3 transaction.state.log.replication.factor=3
string(.+): remote.log.metadata.manager.class.name=org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager
  remote.log.metadata.manager.impl.prefix=rlmm.config. remote.log.metadata.manager.listener.name
  remote.log.storage.manager.class.name remote.log.storage.manager.impl.prefix=rsm.config.
string(PLAINTEXT|SSL|SASL_PLAINTEXT|SASL_SSL): security.inter.broker.protocol=PLAINTEXT
string(~ES256|RS256): sasl.oauthbearer.assertion.algorithm=RS256
string(~disabled|downgrade|upgrade|bidirectional): group.consumer.migration.policy=bidirectional
string: authorizer.class.name= broker.rack
  group.share.dlq.manager.class.name=org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager
  group.share.persister.class.name=org.apache.kafka.server.share.persister.DefaultStatePersister
  inter.broker.listener.name metadata.log.dir metrics.recording.level=INFO remote.log.metadata.manager.class.path
  remote.log.storage.manager.class.path replica.selector.class sasl.mechanism.controller.protocol=GSSAPI
  sasl.oauthbearer.assertion.claim.aud sasl.oauthbearer.assertion.claim.iss sasl.oauthbearer.assertion.claim.sub
  sasl.oauthbearer.assertion.file sasl.oauthbearer.assertion.private.key.file sasl.oauthbearer.assertion.template.file
  sasl.oauthbearer.client.credentials.client.id sasl.oauthbearer.expected.issuer sasl.oauthbearer.jwks.endpoint.url
  sasl.oauthbearer.scope sasl.oauthbearer.scope.claim.name=scope sasl.oauthbearer.sub.claim.name=sub
  sasl.oauthbearer.token.endpoint.url security.providers ssl.principal.mapping.rules=DEFAULT
`;

/** The types of settings. Kafka's protocol numbers them in this order, starting at 1. */
export const SETTING_TYPES = [
  'boolean',
  'string',
  'int',
  'short',
  'long',
  'double',
  'list',
  'class',
  'password',
] as const;

export interface KafkaSetting {
  readonly type: (typeof SETTING_TYPES)[number];
  readonly valid: string | undefined;
  readonly default: string | null;
  readonly scope: 'topic' | 'cluster-wide' | 'per-broker' | 'per-listener' | 'read-only';
  readonly brokerNames: readonly string[];
}

function parseTable(table: string, scope: KafkaSetting['scope']): [string, KafkaSetting][] {
  let type: KafkaSetting['type'] = 'string';
  let valid: string | undefined;
  return (table.match(/\S+/g) ?? []).flatMap((word): [string, KafkaSetting][] => {
    const heading = /^(\w+)(?:\((.*)\))?:$/.exec(word);
    if (heading !== null) {
      [type, valid] = [heading[1] as KafkaSetting['type'], heading[2]];
      return [];
    }
    const [own, ...brokerNames] = word.split('<');
    const [name, value = null] = own.split(/=(.*)/);
    return [[name, { type, valid, default: value, scope, brokerNames }]];
  });
}

function parseTables() {
  const topic = new Map(parseTable(TOPIC, 'topic'));
  const broker = new Map([
    ...parseTable(CLUSTER_WIDE, 'cluster-wide'),
    ...parseTable(PER_BROKER, 'per-broker'),
    ...parseTable(PER_LISTENER, 'per-listener'),
    ...parseTable(READ_ONLY, 'read-only'),
  ]);
  const inherited = [...topic].flatMap(([name, { brokerNames }]) =>
    brokerNames.map((each) => [each, name] as const),
  );
  return { topic, broker, topicNames: new Map(inherited) };
}

let tables: ReturnType<typeof parseTables> | undefined;

/** The tables are parsed on first use, so that they do not delay the start of a thread. */
export function kafkaSettings(): ReturnType<typeof parseTables> {
  tables ??= parseTables();
  return tables;
}

/** Matches the prefix that restricts a setting to one listener, and optionally to one SASL mechanism. */
const LISTENER_PREFIX = /^listener\.name\.[a-z0-9_-]{1,50}\.(?:[a-z0-9-]{1,20}\.(?=sasl\.|connections\.))?/;

export function brokerSetting(name: string): KafkaSetting | undefined {
  const plain = name.replace(LISTENER_PREFIX, '');
  const setting = kafkaSettings().broker.get(plain);
  return setting && plain !== name ? { ...setting, scope: 'per-broker' } : setting;
}

export function kafkaSetting(name: string): KafkaSetting | undefined {
  return kafkaSettings().topic.get(name) ?? brokerSetting(name);
}

/**
 * Maps a broker setting to the topic setting that inherits from it, such as 'log.retention.ms' to 'retention.ms'. Any
 * other name is returned unchanged.
 */
export function topicNameOf(name: string): string {
  return kafkaSettings().topicNames.get(name) ?? name;
}

/** Maps a topic setting to the first broker setting from which it inherits. Any other name is returned unchanged. */
export function brokerNameOf(name: string): string {
  return kafkaSettings().topic.get(name)?.brokerNames[0] ?? name;
}

const INTEGER_BITS: Readonly<Record<string, number>> = { short: 16, int: 32, long: 64 };
/** The longest string that older versions of the protocol can carry. */
const MAX_VALUE_BYTES = 0x7fff;

/** Returns the value as Kafka shows it, or undefined if Kafka rejects it. */
export function parseKafkaValue({ type, valid }: KafkaSetting, value: unknown): string | undefined {
  const parts = type === 'list' && Array.isArray(value) ? value : [value];
  if (!parts.every((part) => ['string', 'number', 'boolean'].includes(typeof part))) return undefined;
  const text = parts.join().trim();
  if (Buffer.byteLength(text) > MAX_VALUE_BYTES) return undefined;
  const matches = (part: string, pattern = '.*'): boolean =>
    new RegExp(`^(?:${pattern.replace('~', '')})$`, pattern[0] === '~' ? 'is' : 's').test(part);
  const isInRange = (number: number): boolean =>
    valid?.split('|').some((range) => {
      const [min, max = min] = range.split('..');
      return number >= Number(min) && (max === '' || number <= Number(max));
    }) ?? true;
  switch (type) {
    // Tidemark uses none of Kafka's password settings, so it does not store their values.
    case 'password':
      return '[hidden]';
    case 'boolean':
      return matches(text.toLowerCase(), valid ?? 'true|false') ? text.toLowerCase() : undefined;
    case 'string':
    case 'class':
      return matches(text, valid) ? text : undefined;
    case 'list': {
      const items = text === '' ? [] : [...new Set(text.split(',').map((item) => item.trim()))];
      if (items.length > 1 && items.includes('*')) return undefined;
      return items.every((item) => matches(item, valid ?? '.+')) ? items.join() : undefined;
    }
    case 'double':
      return /^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i.test(text) && isInRange(Number(text))
        ? text
        : undefined;
    default: {
      if (!/^[+-]?\d{1,30}$/.test(text)) return undefined;
      const integer = BigInt(text);
      const fits = BigInt.asIntN(INTEGER_BITS[type], integer) === integer;
      return fits && isInRange(Number(text)) ? String(integer) : undefined;
    }
  }
}

/** Describes the values that parseKafkaValue() accepts. */
export function expectedKafkaValues({ type, valid }: KafkaSetting): string {
  if (type === 'boolean') return valid ?? 'true or false';
  if (type === 'double' || type in INTEGER_BITS) {
    const ranges = valid
      ?.replace(/(\S*?)\.\.$/, 'at least $1')
      .replace('..', ' to ')
      .replace('|', ' or ');
    const number = type === 'double' ? 'a number' : `a whole number of ${INTEGER_BITS[type]} bits`;
    return ranges === undefined ? number : `${number}, ${ranges}`;
  }
  const what = type === 'list' ? 'a list with commas between its parts' : 'a string';
  return valid === undefined ? what : `${what}, matching ${valid}`;
}
