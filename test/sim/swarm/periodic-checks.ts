// The product has two periodic checks that repair what a lost report has left undone. They would also hide bugs, so
// half of the seeds run without them. This file names the situations that only those checks are meant to repair.
import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import { lacksReplicas } from '../../../src/engine/core/metadata/decide-reassignment.ts';
import type { MetadataPartition } from '../../../src/engine/core/metadata/image.ts';
import type { FaultInjector } from '../cluster/fault-injector.ts';
import type { Host } from '../cluster/host.ts';

interface Observation {
  readonly coordinator: Coordinator;
  readonly partition: MetadataPartition;
  /** The partition at the previous observation. */
  readonly before: MetadataPartition | undefined;
  /** Whether a broker has been drained since the cluster last settled. */
  readonly hasDrained: boolean;
}

const LEFT_TO_PERIODIC_CHECK: Readonly<Record<string, (observation: Observation) => boolean>> = {
  'a broker returns while a topic is being created': ({
    coordinator: { brokers, topics },
    partition: { id, topic, partition, replicas, isr },
  }) =>
    topics.get(topic)?.partitions[partition]?.id !== id &&
    replicas.some((broker) => !isr.includes(broker) && brokers.running(broker) !== undefined),
  'a topic is created while a broker is being drained, and that broker stays': ({
    partition,
    before,
    hasDrained,
  }) => hasDrained && before === undefined && partition.missing > 0,
  'an automatic move that adds a missing replica is cancelled': ({ partition, before }) =>
    lacksReplicas(partition) && partition.replicas.length < (before?.replicas.length ?? 0),
};

export class PeriodicChecks {
  readonly #host: Host;
  readonly #injector: FaultInjector;
  readonly #areEnabled: boolean;
  readonly #known = new Map<number, MetadataPartition>();
  /** The coordinator's own check. */
  #recheck = (): void => undefined;
  /** The situation that has occurred since the cluster last settled. */
  #situation: string | undefined;

  constructor(host: Host, injector: FaultInjector, areEnabled: boolean) {
    this.#host = host;
    this.#injector = injector;
    this.#areEnabled = areEnabled;
    if (!areEnabled)
      host.onBrokerCreated = (broker) => Object.assign(broker, { recheckCommits: () => undefined });
  }

  /** Call this for each coordinator when it has started. */
  attach(coordinator: Coordinator): void {
    this.#recheck = coordinator.recheckPartitions.bind(coordinator);
    if (!this.#areEnabled) coordinator.recheckPartitions = () => undefined;
    const { main } = this.#host;
    const look = (): void => {
      const { hasDrained } = this.#injector;
      for (const partition of coordinator.image.partitions()) {
        const before = this.#known.get(partition.id);
        for (const [name, hasOccurred] of Object.entries(LEFT_TO_PERIODIC_CHECK))
          if (hasOccurred({ coordinator, partition, before, hasDrained })) this.#situation = name;
        this.#known.set(partition.id, partition);
      }
    };
    // A broker can return, and a topic become visible, within one event.
    coordinator.addListener({
      brokerEnded: () => undefined,
      brokerStarted: () => undefined,
      brokerChanged: look,
    });
    let seen: unknown;
    const stop = this.#host.onPoll(() => {
      if (main?.isDead) stop();
      if (seen !== coordinator.image) look();
      seen = coordinator.image;
    });
  }

  /** Runs the coordinator's check, but only if one of the named situations has occurred. */
  runIfNeeded(): void {
    if (this.#situation === undefined) return;
    this.#host.scheduler.note(`> the periodic check runs, because ${this.#situation}`);
    this.#host.main?.run(this.#recheck);
  }

  onSettled(): void {
    this.#situation = undefined;
  }
}
