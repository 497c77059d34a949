import { sinceEpochMs } from '../engine/common/wall-time.ts';
import { nowMs, systemClock, wallClock } from '../engine/platform/clock.ts';
import type { Traffic } from '../monitor/traffic-meter.ts';
import type { Moment, MomentTraffic, PageEvent } from './page-data.ts';
import type { ServedCluster } from './served-cluster.ts';

const MOMENT_MS = 1_000;
/** The page shows five minutes. */
const MOMENTS_KEPT = 300;
const EVENTS_KEPT = 500;
/** A page that has not polled for this long is closed or hidden. */
const PAGE_TIMEOUT_MS = 10_000;

/**
 * Keeps what has happened lately, for pages that open later. Brokers are asked for their traffic only while a
 * page is open.
 */
export class History {
  readonly #cluster: ServedCluster;
  readonly #moments: Numbered<Moment>[] = [];
  readonly #events: Numbered<PageEvent>[] = [];
  readonly #stop: () => void;
  #last = 0;
  #polledAtMs = Number.NEGATIVE_INFINITY;
  /** Created when a page starts to poll. Its first reading counts from then. */
  #meter: Meter | undefined;
  #isMeasuring = false;
  /** The brokers' latest measurement. `#fresh` has it until a moment shows it. */
  #traffic: Traffic | undefined;
  #fresh: MomentTraffic | undefined;

  constructor(cluster: ServedCluster) {
    this.#cluster = cluster;
    this.#stop = systemClock.every(MOMENT_MS, () => this.#record());
    cluster.on('broker', ({ broker, state }) => this.note({ what: 'broker', broker, state }));
    cluster.on('leader', ({ topic, partition, leader }) =>
      this.note({ what: 'leader', topic, partition, leader }),
    );
    cluster.on('isr', ({ topic, partition, isr, previous }) => {
      const left = previous.filter((id) => !isr.includes(id));
      const joined = isr.filter((id) => !previous.includes(id));
      this.note({ what: 'isr', topic, partition, left, joined });
    });
  }

  /** Returns what is new since a number that an earlier call has returned. */
  since(after: number): { moments: Moment[]; events: PageEvent[]; last: number } {
    return { moments: newer(this.#moments, after), events: newer(this.#events, after), last: this.#last };
  }

  /**
   * Returns the traffic of the last second or two. Calling this keeps the brokers measuring. Only the first
   * call waits for their response.
   */
  async sample(): Promise<Traffic | undefined> {
    const isFirst = nowMs() - this.#polledAtMs > PAGE_TIMEOUT_MS;
    this.#polledAtMs = nowMs();
    if (isFirst) {
      this.#traffic = undefined;
      this.#meter = this.#cluster.meter();
      await this.#measure(this.#meter);
    }
    return this.#traffic;
  }

  note(event: PageEventInput): void {
    this.#events.push({ n: ++this.#last, is: { ...event, atMs: sinceEpochMs(wallClock()) } as PageEvent });
    if (this.#events.length <= EVENTS_KEPT) return;
    // The failure of a broker may concern thousands of partitions. The event that began it must stay.
    const oldest = this.#events.findIndex(({ is }) => 'partition' in is);
    this.#events.splice(Math.max(0, oldest), 1);
  }

  close(): void {
    this.#stop();
  }

  #record(): void {
    const leads: Record<number, number> = {};
    const { brokers, topics } = this.#cluster.status();
    for (const { id, state } of brokers) leads[id] = state === 'running' ? 0 : -1;
    for (const { partitions } of topics)
      for (const { leader } of partitions) if (leads[leader] >= 0) leads[leader] += 1;
    const traffic = this.#fresh;
    this.#fresh = undefined;
    const moment = { atMs: sinceEpochMs(wallClock()), leads, ...(traffic !== undefined && { traffic }) };
    this.#moments.push({ n: ++this.#last, is: moment });
    if (this.#moments.length > MOMENTS_KEPT) this.#moments.shift();
    if (this.#meter !== undefined && !this.#isMeasuring && nowMs() - this.#polledAtMs <= PAGE_TIMEOUT_MS)
      void this.#measure(this.#meter);
  }

  /**
   * Asks the brokers for their traffic. A broker that hangs delays the response, and the next one then covers
   * more than a second.
   */
  async #measure(meter: Meter): Promise<void> {
    this.#isMeasuring = true;
    try {
      const traffic = await meter.read();
      const { recordsIn, bytesIn, recordsOut, commitMs } = traffic;
      // The first rates would all be 0.
      if (this.#traffic !== undefined)
        this.#fresh = { recordsIn, bytesIn, recordsOut, commitP50: commitMs.p50, commitP99: commitMs.p99 };
      this.#traffic = traffic;
    } catch {
      // If the cluster closes, or too few brokers run, the charts have a gap.
    } finally {
      this.#isMeasuring = false;
    }
  }
}

type Meter = ReturnType<ServedCluster['meter']>;
type WithoutTime<T> = T extends unknown ? Omit<T, 'atMs'> : never;
type PageEventInput = WithoutTime<PageEvent>;

interface Numbered<T> {
  readonly n: number;
  readonly is: T;
}

function newer<T>(all: readonly Numbered<T>[], after: number): T[] {
  return all.filter(({ n }) => n > after).map(({ is }) => is);
}
