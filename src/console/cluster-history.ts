import type { Cluster } from '../cluster/cluster.ts';
import { epochMs, nowMs, systemClock } from '../engine/platform/clock.ts';
import type { TrafficMeter } from '../monitor/traffic-meter.ts';
import type { PartitionRow, ShownHistory, TimelineEvent, TrafficSample } from './cluster-calls.ts';
import { type Status, sum } from './cluster-status.ts';
import { UNWATCHED_MS, withSample } from './samples.ts';

/**
 * The limits of the sampling interval. Within them, the interval is 2 ms per partition, because the status of a larger
 * cluster takes longer to read.
 */
const MIN_INTERVAL_MS = 2_000;
const MAX_INTERVAL_MS = 20_000;
const EVENTS_KEPT = 200;
/**
 * Similar changes of partitions are merged into one event if they are at most this far apart. Otherwise one failover
 * could cause thousands of events.
 */
const MERGE_WINDOW_MS = 1_500;

type PartitionEvent = Exclude<TimelineEvent, { type: 'broker' }>;
type Entry =
  | { readonly event: TimelineEvent; readonly partitions?: undefined }
  | { readonly event: PartitionEvent; readonly partitions: Set<string>; lastTime: number };
type Change<T> = { readonly topic: string; readonly partition: number; readonly previous: T };

/**
 * One point in the charts. `rates` maps a topic to its records per second. `lags` maps a broker to its replication lag,
 * in total and per partition. Topics and partitions whose value is 0 are left out.
 */
type Sample = Omit<ShownHistory['samples'][number], 'perSecond' | 'lags'> & {
  readonly rates: ReadonlyMap<string, number>;
  readonly lags: ReadonlyMap<number, { total: number; readonly of: Map<string, number> }>;
};

/**
 * Polls the status of a cluster while a page is open, and records samples for the charts and events for the timeline.
 *
 * If the console has the Cluster itself, the timeline uses the Cluster's events. It then also includes failovers that
 * happen between two polls, or while no page is open.
 */
export class ClusterHistory {
  readonly #read: () => Promise<Status>;
  readonly #cluster: Cluster | undefined;
  readonly #events: Entry[] = [];
  #samples: Sample[] = [];
  /** The latest status, and when it was requested. */
  #latest: { readonly status: Status; readonly atMs: number } | undefined;
  #reading: Promise<void> | undefined;
  /** When a user of the console last changed the cluster. A status that was requested earlier is out of date. */
  #changedMs = Number.NEGATIVE_INFINITY;
  /** When the last event was recorded. */
  #eventMs = Number.NEGATIVE_INFINITY;
  /** When a page last requested the status. */
  #watchedMs = 0;
  #startedAt = epochMs();
  /** Undefined while no page is open. */
  #stopTimer: (() => void) | undefined;
  #isClosed = false;
  #traffic: { meter: TrafficMeter; samples: TrafficSample[]; atMs: number } | undefined;

  constructor(read: () => Promise<Status>, cluster?: Cluster) {
    this.#read = read;
    this.#cluster = cluster;
    this.#listen('on');
  }

  get intervalMs(): number {
    return Math.min(
      Math.max(2 * (this.#latest?.status.partitions.length ?? 0), MIN_INTERVAL_MS),
      MAX_INTERVAL_MS,
    );
  }

  /**
   * The maximum age of the cached status when recent data matters: for a record search, or after an event. It is 0 for
   * a small cluster, whose status is cheap to read.
   */
  get freshMs(): number {
    return (this.intervalMs - MIN_INTERVAL_MS) / 10;
  }

  /** Resolves to a status that is at most `maxAgeMs` old. Also starts the sampling, or keeps it running. */
  status(maxAgeMs = 1.5 * this.intervalMs): Promise<Status> {
    this.#watchedMs = nowMs();
    if (!this.#isClosed) this.#stopTimer ??= systemClock.schedule(0, () => this.#sample());
    const afterEventMs = Math.min(this.#eventMs, nowMs() - this.freshMs);
    return this.#statusSince(Math.max(nowMs() - maxAgeMs, this.#changedMs, afterEventMs));
  }

  /** Invalidates the cached status. */
  expire(): void {
    this.#changedMs = nowMs();
  }

  perSecond(topic: string): number {
    return this.#samples.at(-1)?.rates.get(topic) ?? 0;
  }

  shown({ brokers }: Status, partition?: PartitionRow): ShownHistory {
    const name = partition && `${partition.topic}-${partition.id}`;
    const concerns = (id: number): boolean => partition?.replicas.includes(id) ?? true;
    return {
      now: epochMs(),
      since: this.#startedAt,
      comparedEveryMs: this.#cluster ? undefined : this.intervalMs,
      brokers: brokers.filter(({ id }) => concerns(id)),
      events: this.#events.flatMap(({ event, partitions }) => {
        if (partitions === undefined || name === undefined) return concerns(event.broker) ? [event] : [];
        return partitions.has(name) ? [{ ...event, first: name, count: 1 }] : [];
      }),
      samples: this.#samples.map(({ rates, lags, ...sample }) => ({
        ...sample,
        perSecond: sum([...rates.values()], Number),
        lags: Object.fromEntries(
          [...lags].map(([id, { total, of }]) => [id, name ? (of.get(name) ?? 0) : total]),
        ),
      })),
    };
  }

  /**
   * Returns the traffic samples, or null if the console has only a client. Measuring traffic costs the brokers work, so
   * it starts with the first call and stops when pages no longer call this method.
   */
  traffic(): readonly TrafficSample[] | null {
    if (this.#cluster === undefined) return null;
    this.#traffic ??= { meter: this.#cluster.meter(), samples: [], atMs: 0 };
    this.#traffic.atMs = nowMs();
    return this.#traffic.samples;
  }

  close(): void {
    this.#isClosed = true;
    this.#stopTimer?.();
    this.#listen('off');
  }

  #listen(method: 'on' | 'off'): void {
    this.#cluster?.[method]('broker', this.#onBroker);
    this.#cluster?.[method]('leader', this.#onLeader);
    this.#cluster?.[method]('isr', this.#onIsr);
  }

  /** Resolves to a status that was requested at this time or later. Concurrent callers share a request. */
  async #statusSince(sinceMs: number): Promise<Status> {
    while (this.#latest === undefined || this.#latest.atMs < sinceMs) {
      const atMs = nowMs();
      this.#reading ??= this.#read()
        .then((status) => {
          if (!this.#cluster) this.#compare(this.#latest?.status, status);
          this.#latest = { status, atMs };
        })
        .finally(() => {
          this.#reading = undefined;
        });
      await this.#reading;
    }
    return this.#latest.status;
  }

  async #sample(before?: { readonly status: Status; readonly atMs: number }): Promise<void> {
    if (nowMs() - this.#watchedMs > UNWATCHED_MS) {
      // No page is open, so stop sampling. Also forget the last status: comparing with it when sampling resumes would
      // report old changes as if they had just happened.
      this.#stopTimer = this.#latest = this.#traffic = undefined;
      this.#samples = [];
      return;
    }
    await Promise.allSettled([this.#statusSince(nowMs() - MIN_INTERVAL_MS / 2), this.#measure()]);
    const latest = this.#latest;
    if (before && latest && latest !== before) {
      const sample = sampleOf(before.status, latest.status, (latest.atMs - before.atMs) / 1_000);
      this.#samples = withSample(this.#samples, sample);
    }
    if (!this.#isClosed) this.#stopTimer = systemClock.schedule(this.intervalMs, () => this.#sample(latest));
  }

  async #measure(): Promise<void> {
    if (this.#traffic && nowMs() - this.#traffic.atMs > UNWATCHED_MS) this.#traffic = undefined;
    const traffic = this.#traffic;
    if (traffic === undefined) return;
    const { atMs: time, elapsedMs, bytesIn, bytesOut, commitMs } = await traffic.meter.read();
    const { p50, p99 } = commitMs;
    if (elapsedMs > 0) traffic.samples = withSample(traffic.samples, { time, bytesIn, bytesOut, p50, p99 });
  }

  /** Derives events by comparing two statuses. A client needs this, because it does not get the Cluster's events. */
  #compare(before: Status | undefined, { brokers, partitions }: Status): void {
    if (before === undefined) {
      this.#startedAt = epochMs();
      return;
    }
    for (const { id: broker, state } of brokers) {
      const previous = before.brokers.find(({ id }) => id === broker)?.state ?? 'closed';
      if (state !== previous) this.#onBroker({ broker, state, previous });
    }
    for (const { topic, id: partition, leader, isr } of partitions) {
      const old = before.topics.get(topic)?.partitions[partition];
      if (old === undefined) continue;
      if (leader !== old.leader) this.#onLeader({ topic, partition, leader, previous: old.leader });
      this.#onIsr({ topic, partition, isr, previous: old.isr });
    }
  }

  readonly #onBroker = ({ broker, state, previous }: { broker: number; state: string; previous: string }) =>
    this.#add({ event: { type: 'broker', time: epochMs(), broker, state, previous } });

  readonly #onLeader = (change: Change<number> & { leader: number }): void =>
    change.leader === -1
      ? this.#addPartitionEvent('leaderless', change.previous, change)
      : this.#addPartitionEvent('elected', change.leader, change);

  readonly #onIsr = (change: Change<readonly number[]> & { isr: readonly number[] }): void => {
    for (const id of change.previous)
      if (!change.isr.includes(id)) this.#addPartitionEvent('left', id, change);
    for (const id of change.isr)
      if (!change.previous.includes(id)) this.#addPartitionEvent('joined', id, change);
  };

  #addPartitionEvent(
    type: PartitionEvent['type'],
    broker: number,
    { topic, partition }: Change<unknown>,
  ): void {
    const [time, first] = [epochMs(), `${topic}-${partition}`];
    const same = this.#events.find(({ event }) => event.type === type && event.broker === broker);
    if (same?.partitions && time - same.lastTime <= MERGE_WINDOW_MS && !same.partitions.has(first)) {
      same.event.count = same.partitions.add(first).size;
      same.lastTime = time;
      this.#eventMs = nowMs();
    } else
      this.#add({
        event: { type, time, broker, first, count: 1 },
        partitions: new Set([first]),
        lastTime: time,
      });
  }

  #add(entry: Entry): void {
    if (this.#events.unshift(entry) > EVENTS_KEPT) this.#events.pop();
    this.#eventMs = nowMs();
  }
}

/** Computes a sample from two statuses. Rates come from the high watermarks, which every kind of client can read. */
function sampleOf(before: Status, { brokers, partitions, counts }: Status, seconds: number): Sample {
  const rates = new Map<string, number>();
  const lags: Map<number, { total: number; of: Map<string, number> }> = new Map();
  if (partitions.some(({ replicas, leo }) => replicas[0] in leo))
    for (const { id } of brokers) lags.set(id, { total: 0, of: new Map() });
  for (const { topic, id, hwm, replicas, leo, leader } of partitions) {
    const previous = before.topics.get(topic)?.partitions[id]?.hwm ?? 0;
    if (previous >= 0 && hwm > previous)
      rates.set(topic, (rates.get(topic) ?? 0) + (hwm - previous) / seconds);
    for (const broker of replicas) {
      const [lag, ofBroker] = [leo[leader] - Math.max(leo[broker], 0), lags.get(broker)];
      if (!(lag > 0 && ofBroker)) continue;
      ofBroker.total += lag;
      ofBroker.of.set(`${topic}-${id}`, lag);
    }
  }
  return { time: epochMs(), ...counts, rates, lags };
}
