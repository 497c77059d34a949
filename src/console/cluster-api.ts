// Handles the console's calls about topics, groups and brokers.

import type { Client } from '../cluster/client/client.ts';
import type { Cluster } from '../cluster/cluster.ts';
import type { Faults } from '../cluster/faults.ts';
import { unknownTopic } from '../engine/client/common-errors.ts';
import { messageOfThrown, requireOneOf, TidemarkError } from '../engine/common/errors.ts';
import { isInternalTopic } from '../engine/core/coordinator-partition.ts';
import { epochMs, systemClock } from '../engine/platform/clock.ts';
import { withTimeout } from '../engine/platform/timers.ts';
import type { GroupDescription } from '../groups/client/types.ts';
import type { Facts } from '../monitor/problems.ts';
import type { ClusterCalls, GroupRow, Paged, PartitionRow, TopicRow } from './cluster-calls.ts';
import { ClusterHistory } from './cluster-history.ts';
import { type ClusterClient, countsOf, readStatus, type Status, sum } from './cluster-status.ts';
import { DETAIL_LENGTH, type Handlers, PREVIEW_LENGTH, shown } from './handlers.ts';
import { LagTracker } from './lag-tracker.ts';
import type { QueueSource } from './queue-api.ts';
import { READ_TIMEOUT_MS, recordRow, searchRecords } from './record-search.ts';
import type { RecordReader } from './redaction.ts';

const ROWS_PER_PAGE = 25;
/** The maximum length of three lists: a record's headers, a group's topics and a group's members. */
const MAX_LISTED = 100;
const DELIVERY_TIMEOUT_MS = 10_000;
/**
 * How long a group's description is cached, per partition of the group. Large groups are cached longer, because
 * describing a group takes two reads for each partition.
 */
const GROUP_MS_PER_PARTITION = 50;
const MAX_GROUP_AGE_MS = 120_000;
/**
 * The timeout for describing a group. If a partition has no leader, reading the group's offsets can take three seconds,
 * and reading its lag another three.
 */
const GROUP_TIMEOUT_MS = 10_000;

export interface ClusterApiOptions {
  /** Whether brokers can be killed, paused and isolated. */
  readonly faults: boolean;
}

export class ClusterApi {
  readonly #client: ClusterClient;
  readonly #reader: RecordReader;
  /** Undefined if the console was given a client instead of the Cluster itself. */
  readonly #cluster: Cluster | undefined;
  readonly #faults: Faults | undefined;
  readonly #history: ClusterHistory;
  readonly #lags = new LagTracker(
    () => inTime(this.#client.admin.listAvailableGroups()),
    (group) => this.#describe(group),
  );
  /** The cache of #describe(). */
  readonly #groups = new Map<
    string,
    { described: Promise<GroupDescription & { time: number }>; keptUntil: number }
  >();

  readonly handlers: Handlers<ClusterCalls> = {
    topics: view(async ({ filter, page, internal }) => {
      const status = await this.#status();
      const names = [...status.topics]
        .filter(
          ([name, { kind }]) => (kind === 'topic' || (internal && kind === 'internal')) && has(name, filter),
        )
        .map(([name]) => name);
      const found = paged(names, page);
      return { ...found, rows: found.rows.map((name) => this.#topicRow(status, name)) };
    }),
    topic: view(async ({ topic }) => this.#topicRow(await this.#statusWith(topic), topic)),
    partitions: view(async ({ topic, partition, filter, page }) => {
      const { partitions } = await (topic === undefined ? this.#status() : this.#statusWith(topic));
      const matches = (each: PartitionRow): boolean =>
        each.topic === (topic ?? each.topic) && each.id === (partition ?? each.id) && has(each.topic, filter);
      return paged((topic ?? filter) === undefined ? partitions : partitions.filter(matches), page);
    }),
    records: view(async (query) =>
      searchRecords(this.#reader, await this.#partitions(query.topic, this.#history.freshMs), query),
    ),
    record: view(async ({ topic, partition, offset }) => {
      const options = { partition, offset, maxBytes: 1, timeoutMs: READ_TIMEOUT_MS };
      const result = await this.#reader.read(topic, options).catch((error) => {
        if (error.code !== 'OFFSET_OUT_OF_RANGE') throw error;
      });
      const record = result?.records[0];
      if (record === undefined || record.offset !== offset) return null;
      const headers = record.headers
        .slice(0, MAX_LISTED)
        .map(
          ([name, value]) =>
            [name.slice(0, PREVIEW_LENGTH), value && shown(value, 10 * PREVIEW_LENGTH)] as const,
        );
      return { ...recordRow(record, DETAIL_LENGTH), headers };
    }),
    produce: {
      role: 'operate',
      run: async ({ topic, key = null, value = null, headers, partition }) => {
        // describeTopicConfig() rejects if the topic does not exist. That keeps send() from creating the topic.
        const config = isInternalTopic(topic)
          ? undefined
          : await inTime(this.#client.admin.describeTopicConfig(topic));
        if (config === undefined || config['cleanup.policy'].value === 'queue')
          throw new TidemarkError('INVALID_ARGUMENT', `'${topic}' is a queue or an internal topic.`);
        const producer = this.#client.producer({ deliveryTimeoutMs: DELIVERY_TIMEOUT_MS });
        const record = { key, value, headers, partition };
        try {
          return await this.#changed(producer.send(topic, record));
        } finally {
          await producer.close();
        }
      },
    },
    groups: view(async ({ filter, page }) => {
      const all = await inTime(this.#client.admin.listAvailableGroups());
      const found = paged(
        all.filter(({ group }) => has(group, filter)),
        page,
      );
      const rows = found.rows.map((row) =>
        this.#describe(row.group, found.rows.length).then(groupRow, () => row),
      );
      return { ...found, rows: await Promise.all(rows) };
    }),
    group: view(async ({ group, page }) => {
      const described = await this.#describe(group);
      const { members, time } = described;
      const found = paged(
        [...described.partitions].sort((one, other) => other.lag - one.lag),
        page,
      );
      const rows = found.rows.map((row) => ({
        ...row,
        clientId: members.find(({ partitions }) =>
          partitions.some(({ topic, partition }) => partition === row.partition && topic === row.topic),
        )?.clientId,
      }));
      const clients = members
        .slice(0, MAX_LISTED)
        .map((each) => ({ ...each, partitions: each.partitions.length }));
      return { ...groupRow(described), time, clients, partitions: { ...found, rows } };
    }),
    resetGroup: {
      role: 'administer',
      run: async ({ group, topic, to, dryRun }) => {
        const changes = await this.#client.admin.resetOffsets(group, {
          topics: topic === undefined ? topicsOf(await this.#describe(group)) : [topic],
          to: typeof to === 'object' && to !== null && 'time' in to ? new Date(to.time) : to,
          dryRun,
        });
        if (!dryRun) this.#groups.delete(group);
        const moves = changes.map(({ previous, offset }) => (previous < 0 ? 0 : offset - previous));
        const [repeated, skipped] = [-1, 1].map((sign) => sum(moves, (move) => Math.max(0, sign * move)));
        const uncommitted = sum(changes, ({ previous }) => Number(previous < 0));
        return { ...paged(changes), repeated, skipped, uncommitted };
      },
    },
    brokers: view(async () => {
      const { brokers, partitions, counts, quorum, processes } = await this.#status();
      const count = (test: (partition: PartitionRow) => boolean): number =>
        sum(partitions, (each) => +test(each));
      return {
        ...counts,
        brokers: brokers.map(({ id, ...broker }) => ({
          id,
          ...broker,
          leaders: count(({ leader }) => leader === id),
          replicas: count(({ replicas }) => replicas.includes(id)),
          inSync: count(({ leader, isr }) => leader !== -1 && isr.includes(id)),
          alone: count(({ leader, isr }) => leader === id && isr.length === 1),
        })),
        hasFaults: this.#faults !== undefined,
        quorum,
        processes: processes && [processes.host, ...processes.connected],
      };
    }),
    history: view(async ({ topic, partition = 0 }) =>
      this.#history.shown(
        await this.#status(),
        topic === undefined ? undefined : (await this.#partitions(topic))[partition],
      ),
    ),
    traffic: view(async () => this.#history.traffic()),
    changeBroker: {
      role: 'administer',
      run: async ({ id, action }) => {
        requireOneOf('action', action, ['start', 'stop']);
        // Prefer Cluster.stopBroker(), because `admin` cannot stop the last running broker. With `admin`, force the
        // stop, because the user has already confirmed it in a dialog.
        const stopped = action === 'stop' ? this.#cluster?.stopBroker(id) : undefined;
        await this.#changed<unknown>(stopped ?? this.#client.admin.alterBroker({ action, id, force: true }));
        return null;
      },
    },
    injectFault: {
      role: 'administer',
      run: async ({ id, fault }) => {
        const faults = this.#faults;
        if (faults === undefined)
          throw new TidemarkError('UNSUPPORTED', "This needs the console's option faults, and a Cluster.");
        requireOneOf('fault', fault, ['kill', 'pause', 'resume', 'isolate', 'reconnect']);
        await this.#changed(fault === 'isolate' ? faults.isolate([id]) : faults[fault](id));
        return null;
      },
    },
  };

  constructor(
    client: Cluster | Client,
    reader: RecordReader,
    queues: QueueSource,
    { faults }: ClusterApiOptions,
  ) {
    this.#reader = reader;
    this.#client = client;
    this.#cluster = 'faults' in client ? client : undefined;
    this.#faults = faults ? this.#cluster?.faults : undefined;
    this.#history = new ClusterHistory(() => readStatus(this.#client, queues), this.#cluster);
  }

  /**
   * Collects the facts for findProblems(). If the status cannot be read, reports that as a problem, and does not
   * reject.
   */
  async facts(): Promise<Facts> {
    try {
      return { ...(await this.#status()).facts, growingLags: this.#lags.growing() };
    } catch (error) {
      return { found: [{ severity: 'critical', subject: 'brokers', message: messageOfThrown(error) }] };
    }
  }

  close(): void {
    this.#history.close();
  }

  #status(maxAgeMs?: number): Promise<Status> {
    return inTime(this.#history.status(maxAgeMs));
  }

  /**
   * Resolves to a status that includes the topic, or rejects if the topic does not exist. Reads the status again if the
   * topic is newer than the cached status.
   */
  async #statusWith(topic: string, maxAgeMs?: number): Promise<Status> {
    const status = await this.#status(maxAgeMs);
    if (status.topics.has(topic)) return status;
    if (maxAgeMs === 0 || !(await inTime(this.#client.admin.listTopics())).includes(topic))
      throw unknownTopic(topic);
    return this.#statusWith(topic, 0);
  }

  async #partitions(topic: string, maxAgeMs?: number): Promise<readonly PartitionRow[]> {
    return (await this.#statusWith(topic, maxAgeMs)).topics.get(topic)?.partitions ?? [];
  }

  #topicRow({ topics }: Status, name: string): TopicRow {
    const { kind = 'topic', partitions = [] } = topics.get(name) ?? {};
    const records = sum(partitions, ({ logStart, hwm }) => hwm - logStart);
    return { name, kind, records, perSecond: this.#history.perSecond(name), ...countsOf(partitions) };
  }

  /** Waits for a change to the cluster, and then invalidates the cached status. */
  #changed<T>(change: Promise<T>): Promise<T> {
    return change.finally(() => this.#history.expire());
  }

  /**
   * Describes a group, and caches the description. `among` is the number of groups that the page shows. The more groups
   * it shows, the longer each description is cached.
   */
  #describe(group: string, among = 1): Promise<GroupDescription & { time: number }> {
    for (const [name, { keptUntil }] of this.#groups) if (keptUntil <= epochMs()) this.#groups.delete(name);
    const known = this.#groups.get(group);
    if (known !== undefined) return inTime(known.described, GROUP_TIMEOUT_MS);
    const described = this.#client.admin
      .describeGroup(group)
      .then((found) => ({ ...found, time: epochMs() }));
    const entry = { described, keptUntil: Number.POSITIVE_INFINITY };
    this.#groups.set(group, entry);
    const keep = (partitions: number): void => {
      entry.keptUntil = epochMs() + Math.min(among * partitions * GROUP_MS_PER_PARTITION, MAX_GROUP_AGE_MS);
    };
    described.then(
      ({ partitions }) => keep(partitions.length),
      () => keep(0),
    );
    return inTime(described, GROUP_TIMEOUT_MS);
  }
}

function view<Given, Result>(run: (given: Given) => Promise<Result>) {
  return { role: 'view', run } as const;
}

function inTime<T>(promise: Promise<T>, timeoutMs = READ_TIMEOUT_MS): Promise<T> {
  const message = 'The cluster is not responding. Its brokers or its host process may be down.';
  return withTimeout(systemClock, promise, timeoutMs, () => new TidemarkError('REQUEST_TIMED_OUT', message));
}

const has = (name: string, filter = ''): boolean =>
  filter === '' || name.toLowerCase().includes(String(filter).toLowerCase());

function paged<Row>(all: readonly Row[], wanted?: string): Paged<Row> {
  const pages = Math.max(1, Math.ceil(all.length / ROWS_PER_PAGE));
  const page = Math.min(Math.max(Math.floor(Number(wanted)) || 0, 0), pages - 1);
  return {
    rows: all.slice(page * ROWS_PER_PAGE, (page + 1) * ROWS_PER_PAGE),
    total: all.length,
    page,
    pages,
  };
}

const topicsOf = ({ partitions }: GroupDescription): string[] => [
  ...new Set(partitions.map(({ topic }) => topic)),
];

function groupRow(described: GroupDescription): GroupRow {
  const { group, state, members, partitions } = described;
  const isKnown = partitions.length > 0 && partitions.every(({ lag }) => lag >= 0);
  return {
    group,
    state,
    members: members.length,
    topics: topicsOf(described).slice(0, MAX_LISTED),
    lag: isKnown ? sum(partitions, ({ lag }) => lag) : undefined,
    hasCommitted: partitions.some(({ offset }) => offset >= 0),
  };
}
