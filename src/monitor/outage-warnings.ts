import type { BrokerChange } from '../engine/common/status-types.ts';
import type { PartitionInfo } from '../engine/common/types.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import type { Changes } from './changes.ts';
import { countOf } from './event-log.ts';

/**
 * How long a broker must stay fenced, or a partition without a leader, to cause a warning. Shorter outages are normal
 * on a busy machine or during a restart.
 */
const LASTING_MS = 5_000;
/** A warning is repeated only after its cause has been absent for this long, so a crash loop causes one warning. */
const FORGET_AFTER_MS = 3_600_000;

/** Emits process warnings about outages that the application did not cause. Used only if the cluster has no logger. */
export class OutageWarnings {
  readonly #coordinator: Coordinator;
  readonly #isOpen: () => boolean;
  /**
   * Each broker's latest outage. The entry stays when the broker runs again, because the event that its partitions have
   * lost their leader may arrive only then.
   */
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

  /**
   * Warns if any of these partitions still has no leader after LASTING_MS. Skips a partition whose epoch has changed,
   * because that partition had a leader in the meantime.
   */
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
