import { join } from 'node:path';
import type { RecoveryReport } from '../common/status-types.ts';
import type { PartitionInfo } from '../common/types.ts';
import { partitionDirectory } from '../log/files/file-names.ts';
import type { Clock } from '../platform/ports.ts';
import { pause } from '../platform/timers.ts';
import type { BrokerNotice, HealedSegment } from '../shared/control-messages.ts';
import type { BrokerRegistry } from './broker-registry.ts';
import type { IsrChanges } from './isr-changes.ts';
import type { PartitionChanges } from './partition-changes.ts';
import type { TopicRegistry } from './topic-registry.ts';

type Damage = Extract<BrokerNotice, { notice: 'damaged' }>;
type Uncompacted = Extract<BrokerNotice, { notice: 'uncompacted' }>;

/** How long another replica may take to become the leader. */
const ELECTION_LIMIT_MS = 5_000;
const RETRY_MS = 500;

interface Needs {
  readonly clock: Clock;
  readonly changes: PartitionChanges;
  readonly isr: IsrChanges;
  readonly topics: TopicRegistry;
  readonly brokers: BrokerRegistry;
  /** Returns a broker's directory, or '' if it keeps no files. */
  homeOf(broker: number): string;
  report(report: RecoveryReport): void;
}

/**
 * Handles damage that brokers find in their files. A damaged segment is replaced from another replica. The
 * damaged replica is out of the ISR meanwhile, and if it leads, another one takes over first. If no other
 * replica is in sync, the damage is only reported.
 */
export class DamageReports {
  readonly #cluster: Needs;
  /** Reports are handled one after the other: repairing one may set aside files that the next one names. */
  #handling: Promise<void> = Promise.resolve();

  constructor(cluster: Needs) {
    this.#cluster = cluster;
  }

  take(broker: number, notice: Damage | Uncompacted): void {
    if (notice.notice === 'uncompacted') this.#report(broker, notice);
    else this.#handling = this.#handling.then(() => this.#handle(broker, notice));
  }

  #report(broker: number, { notice: _, sentence, file, ...fault }: Uncompacted): void {
    this.#cluster.report({
      ...fault,
      broker,
      bytes: 0,
      file: join(this.#cluster.homeOf(broker), file),
      action: 'reported',
      reason: `Compaction stopped here, and is tried again when the log has changed: ${sentence}`,
    });
  }

  async #handle(broker: number, damage: Damage): Promise<void> {
    const healed = await this.#heal(broker, damage);
    if (healed === 'gone') return;
    const { topic, partition, position, fromOffset, bytes, sentence } = damage;
    const path = this.#cluster.homeOf(broker);
    const report = { broker, topic, partition, position, fromOffset };
    if (healed !== undefined) {
      const reason = `${sentence} The records from here on are fetched again from the leader.`;
      const file = join(path, healed.file);
      this.#cluster.report({ ...report, ...healed, file, position: 0, action: 'set aside', reason });
      return;
    }
    const reason = `${sentence} ${this.#adviceFor(broker, damage)}`;
    this.#cluster.report({ ...report, file: join(path, damage.file), bytes, action: 'reported', reason });
  }

  /**
   * Returns undefined if no other replica has the segment, and 'gone' if the damaged segment was deleted
   * meanwhile.
   */
  async #heal(broker: number, { id }: Damage): Promise<HealedSegment | 'gone' | undefined> {
    const { clock, changes, isr, topics, brokers } = this.#cluster;
    for (;;) {
      const info = topics.find(id);
      const handle = brokers.running(broker);
      const hasPeers = info?.isr.some((other) => other !== broker) === true;
      if (handle === undefined || !hasPeers || changes.isClosing) return undefined;
      if (brokers.running(info.leader) === undefined) return undefined;
      try {
        if (info.leader === broker) await this.#replaceLeader(info);
        return await isr.without(broker, id, async () => {
          // This request has no time limit: a broker that hangs may still carry it out, and its replica must
          // stay out of the ISR until then.
          const request = { type: 'heal', partition: id } as const;
          const healed = (await handle.request(request, Number.POSITIVE_INFINITY)) as
            | HealedSegment
            | undefined;
          return healed ?? 'gone';
        });
      } catch {
        // No other replica can lead just now, this one leads again, or the broker has ended.
        await pause(clock, RETRY_MS);
      }
    }
  }

  async #replaceLeader({ topic, partition, leader }: PartitionInfo): Promise<void> {
    const command = { type: 'elect-leader', topic, partition, insteadOf: leader } as const;
    await this.#cluster.changes.ask(command, ELECTION_LIMIT_MS);
  }

  #adviceFor(broker: number, { topic, partition }: Damage): string {
    const directory = join(this.#cluster.homeOf(broker), partitionDirectory(topic, partition));
    return `No other replica is in sync. With the cluster stopped, \`npx tidemark log repair ${directory}\` shows what a repair would drop.`;
  }
}
