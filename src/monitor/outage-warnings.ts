import type { BrokerChange } from '../engine/common/status-types.ts';
import type { PartitionInfo } from '../engine/common/types.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import type { Changes } from './changes.ts';
import { countOf } from './event-log.ts';

/** A busy machine can get a broker fenced, and a restart leaves partitions without a leader. Both end sooner. */
const LASTING_MS = 5_000;
/** A cause warns again only after it has been absent for this long, so that a crash loop warns once. */
const FORGET_AFTER_MS = 3_600_000;

/** Emits process warnings about outages that the application has not caused. For a cluster without a logger. */
export class OutageWarnings {
  readonly #coordinator: Coordinator;
  readonly #isOpen: () => boolean;
  /** Each broker's latest outage. It is kept after its end, because partitions may lose their leader only then. */
  readonly #outages = new Map<number, BrokerChange | 'deliberate'>();
  /** Maps the message of each warning to when its cause was last seen. */
  readonly #seenAtMs = new Map<string, number>();

  constructor(coordinator: Coordinator, isOpen: () => boolean) {
    this.#coordinator = coordinator;
    this.#isOpen = isOpen;
    const partitions = [...coordinator.topics.values()].flatMap((topic) => topic.partitions);
    this.#watch(partitions.filter(({ leader }) => leader === -1));
  }

  report({ broker = [], leader = [] }: Changes): void {
    const { brokers } = this.#coordinator;
    for (const change of broker) {
      const { broker: id, state, reason = `Broker ${id} is ${state}.` } = change;
      if (state === 'running') continue;
      this.#outages.set(id, brokers.isDownOnPurpose(id) ? 'deliberate' : change);
      const warn = (): void => {
        if (this.#outages.get(id) === change) this.#warn('BROKER_FAILED', reason);
      };
      if (state !== 'fenced') warn();
      else this.#later(() => brokers.find(id)?.handle.state === 'fenced' && warn());
    }
    const lost = leader.filter((change) => change.leader === -1);
    this.#watch(lost.filter(({ previous }) => this.#outages.get(previous) !== 'deliberate'));
  }

  /** Warns about those of the partitions that stay without a leader. With another epoch, one had a leader meanwhile. */
  #watch(partitions: readonly Pick<PartitionInfo, 'topic' | 'partition' | 'epoch'>[]): void {
    if (partitions.length === 0) return;
    this.#later(() => {
      const reasons = partitions.flatMap(({ topic, partition, epoch }) => {
        const info = this.#coordinator.topics.get(topic)?.partitions[partition];
        return info?.epoch === epoch ? (info.unavailable ?? []) : [];
      });
      if (reasons.length > 0)
        this.#warn('LEADER_NOT_AVAILABLE', `${countOf(reasons)} no leader. ${reasons[0]}`);
    });
  }

  #later(check: () => void): void {
    this.#coordinator.platform.clock.schedule(LASTING_MS, () => this.#isOpen() && check());
  }

  #warn(code: string, message: string): void {
    const nowMs = this.#coordinator.platform.clock.nowMs();
    for (const [each, atMs] of this.#seenAtMs)
      if (nowMs - atMs > FORGET_AFTER_MS) this.#seenAtMs.delete(each);
    if (!this.#seenAtMs.has(message)) process.emitWarning(message, { code });
    this.#seenAtMs.set(message, nowMs);
  }
}
