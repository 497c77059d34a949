// The observability of a cluster: metrics, events, log lines and health checks.

import type { Logger, MetricRegistry } from '../engine/common/observers.ts';
import type { ClusterStatus } from '../engine/common/status-types.ts';
import type { TypedEmitter } from '../engine/common/typed-emitter.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import { queueMicrotask } from '../engine/platform/clock.ts';
import { type Changes, type ClusterEvents, PartitionTracker, publish } from './changes.ts';
import { ClusterReader } from './cluster-reader.ts';
import { logChanges, logRecovery } from './event-log.ts';
import { Exposition } from './exposition.ts';
import { type Health, type HealthOptions, healthOf, type ProblemsOptions, problemsOf } from './health.ts';
import { OutageWarnings } from './outage-warnings.ts';
import type { Problem } from './problems.ts';
import { TrafficMeter } from './traffic-meter.ts';

export interface MonitorOptions {
  readonly logger: Logger | undefined;
  readonly registry: MetricRegistry | undefined;
}

export class Monitor {
  readonly #coordinator: Coordinator;
  readonly #events: TypedEmitter<ClusterEvents>;
  readonly #logger: Logger | undefined;
  readonly #warnings: OutageWarnings | undefined;
  readonly #reader: ClusterReader;
  readonly #exposition: Exposition;
  #isOpen = true;

  /** `events` is the emitter that users listen to. */
  constructor(
    coordinator: Coordinator,
    status: () => ClusterStatus,
    requireOpen: () => void,
    events: TypedEmitter<ClusterEvents>,
    { logger, registry }: MonitorOptions,
  ) {
    this.#coordinator = coordinator;
    this.#events = events;
    this.#logger = logger;
    if (logger === undefined) this.#warnings = new OutageWarnings(coordinator, () => this.#isOpen);
    this.#reader = new ClusterReader(coordinator, status, requireOpen);
    this.#exposition = new Exposition(this.#reader, registry);
    // Recovery ran before this monitor existed, so log its reports now.
    for (const report of coordinator.recovery) logRecovery(logger, report);
    const partitions = new PartitionTracker(coordinator.topics);
    coordinator.addListener({
      brokerChanged: (change) => this.#report({ broker: [change] }),
      corruptionFound: (report) => this.#report({ damage: [report] }),
      topicsChanged: (changed, removed) => this.#report(partitions.update(changed, removed)),
      // brokerChanged() reports starts and exits too.
      brokerStarted: () => undefined,
      brokerEnded: () => undefined,
    });
  }

  metricsText(): Promise<string> {
    return this.#exposition.text();
  }

  health(options?: HealthOptions): Health {
    return healthOf(this.#coordinator, this.#isOpen, options);
  }

  async problems(options?: ProblemsOptions): Promise<Problem[]> {
    return problemsOf(this.#coordinator, await this.#reader.read(), options);
  }

  meter(): TrafficMeter {
    return new TrafficMeter(this.#reader);
  }

  /** Stops emitting events, because later changes are part of the shutdown. Corruption is still logged. */
  close(): void {
    this.#isOpen = false;
    this.#reader.close();
    this.#exposition.close();
  }

  /**
   * Logs and emits the changes. This is deferred to a microtask, so that a user's listener cannot call the coordinator
   * in the middle of a change.
   */
  #report(changes: Changes | undefined): void {
    if (changes === undefined) return;
    queueMicrotask(() => {
      for (const report of changes.damage ?? []) logRecovery(this.#logger, report);
      if (!this.#isOpen) return;
      if (this.#logger !== undefined) logChanges(this.#logger, changes);
      this.#warnings?.report(changes);
      publish(this.#coordinator.clusterId, changes, this.#events);
    });
  }
}
