import { loadsOf, type MeasuredLoad, NO_LOAD, type PartitionLoad } from '../core/balance/broker-loads.ts';
import type { MetadataImage } from '../core/metadata/image.ts';
import type { Clock } from '../platform/ports.ts';
import { type MeasuredReplica, unpackReplicas } from '../shared/measurements.ts';
import type { BrokerHandle } from './broker-handle.ts';
import type { BrokerRegistry } from './broker-registry.ts';

const INTERVAL_MS = 10_000;
/** The time constant of the moving average of the traffic. */
const TRAFFIC_WINDOW_MS = 60_000;
/** How long the creation of a topic waits for a broker's measurements. */
const REFRESH_TIMEOUT_MS = 200;
/**
 * Limits the time spent on measuring while many topics are created. If a measurement takes 5 ms, for example, refresh()
 * reuses it for ten times as long, 50 ms.
 */
const REUSE_FACTOR = 10;
const IDLE = { bytes: 0, traffic: { written: 0, read: 0 } };

/**
 * Measures the bytes and traffic of partitions and brokers. Traffic is averaged by partition, so that it is
 * still known after the partition has moved.
 */
export class LoadTracker {
  readonly #clock: Clock;
  readonly #brokers: Pick<BrokerRegistry, 'alive'>;
  readonly #image: () => MetadataImage;
  /** The counters that each incarnation of a broker has last reported, by partition id. */
  readonly #counters = new WeakMap<BrokerHandle, ReadonlyMap<number, MeasuredReplica>>();
  #byPartition = new Map<number, Required<PartitionLoad>>();
  #byBroker = new Map<number, MeasuredLoad>();
  #measuredAtMs = 0;
  #reuseUntilMs = 0;
  #stop: (() => void) | undefined;

  constructor(clock: Clock, brokers: Pick<BrokerRegistry, 'alive'>, image: () => MetadataImage) {
    this.#clock = clock;
    this.#brokers = brokers;
    this.#image = image;
  }

  start(): void {
    this.#measuredAtMs = this.#clock.nowMs();
    this.#stop = this.#clock.every(INTERVAL_MS, () => this.refresh());
  }

  stop(): void {
    this.#stop?.();
  }

  ofPartition(id: number): Required<PartitionLoad> {
    return this.#byPartition.get(id) ?? IDLE;
  }

  ofBroker(id: number): MeasuredLoad {
    return this.#byBroker.get(id) ?? NO_LOAD;
  }

  /**
   * Measures the load again. Does nothing before start(), while the last result is recent, or with fewer than two
   * brokers, where the load cannot affect the placement of replicas.
   */
  async refresh(): Promise<void> {
    const startMs = this.#clock.nowMs();
    if (this.#stop === undefined || startMs < this.#reuseUntilMs || this.#brokers.alive.length < 2) return;
    await this.measure(REFRESH_TIMEOUT_MS);
    this.#reuseUntilMs = startMs + (this.#clock.nowMs() - startMs) * REUSE_FACTOR;
  }

  /** Asks the brokers for their replicas' sizes and counters. Skips those that do not respond in time. */
  async measure(timeoutMs: number): Promise<void> {
    const responses = await Promise.allSettled(
      this.#brokers.alive.map(async ({ handle }) => {
        const packed = await handle.request({ type: 'measure-replicas' }, timeoutMs);
        return { handle, replicas: unpackReplicas(packed) };
      }),
    );
    const found = new Map<number, { bytes: number; written: number; read: number }>();
    for (const response of responses) {
      if (response.status === 'rejected') continue;
      const { handle, replicas } = response.value;
      const before = this.#counters.get(handle);
      this.#counters.set(handle, new Map(replicas.map((replica) => [replica.id, replica])));
      for (const { id, logBytes, bytesIn, bytesOut } of replicas) {
        const { bytes = 0, written = 0, read = 0 } = found.get(id) ?? {};
        // The differences can be negative, because a replica's counters restart at 0 if it moves away and back.
        found.set(id, {
          bytes: Math.max(bytes, logBytes),
          written: written + Math.max(0, bytesIn - (before?.get(id)?.bytesIn ?? 0)),
          read: read + Math.max(0, bytesOut - (before?.get(id)?.bytesOut ?? 0)),
        });
      }
    }
    const elapsedMs = Math.max(1, this.#clock.nowMs() - this.#measuredAtMs);
    this.#measuredAtMs = this.#clock.nowMs();
    const decay = Math.exp(-elapsedMs / TRAFFIC_WINDOW_MS);
    const average = (rate: number, bytes = 0): number =>
      Math.floor(rate * decay + ((bytes * 1000) / elapsedMs) * (1 - decay));
    const image = this.#image();
    const partitions = image.partitions().map(({ id, replicas, leader }) => {
      const [last, now] = [this.ofPartition(id), found.get(id)];
      const written = average(last.traffic.written, now?.written);
      const read = average(last.traffic.read, now?.read);
      return { id, replicas, leader, bytes: now?.bytes ?? last.bytes, traffic: { written, read } };
    });
    this.#byPartition = new Map(partitions.map(({ id, bytes, traffic }) => [id, { bytes, traffic }]));
    this.#byBroker = new Map(loadsOf(image.brokers(), partitions).map((load) => [load.broker, load]));
  }
}
