import { join } from 'node:path';
import type { RecoveryReport } from '../common/status-types.ts';
import type { PartitionInfo } from '../common/types.ts';
import { parentOf } from '../log/files/file-names.ts';
import { pause } from '../platform/timers.ts';
import type { BrokerNotification, SetAsideSegment } from '../shared/control-messages.ts';
import type { CoordinatorContext } from './context.ts';
import type { IsrChanges } from './isr-changes.ts';
import type { PartitionChanges } from './partition-changes.ts';

type CorruptSegment = Extract<BrokerNotification, { type: 'corrupt-segment' }>;
type FailedCompaction = Extract<BrokerNotification, { type: 'compaction-failed' }>;

const ELECTION_TIMEOUT_MS = 5_000;
const RETRY_MS = 500;

interface CorruptionReportsDeps
  extends Pick<CoordinatorContext, 'clock' | 'topics' | 'brokers' | 'logDirOf'> {
  readonly changes: PartitionChanges;
  readonly isr: IsrChanges;
  report(report: RecoveryReport): void;
}

/**
 * Handles corruption that brokers find in their files. A corrupt segment is re-replicated from another
 * replica. The corrupt replica is out of the ISR meanwhile, and if it is the leader, another replica takes
 * over first. If no other replica is in sync, the corruption is only reported.
 */
export class CorruptionReports {
  readonly #deps: CorruptionReportsDeps;
  /** Reports are handled serially, because repairing one may set aside files that the next one names. */
  #handling: Promise<void> = Promise.resolve();

  constructor(deps: CorruptionReportsDeps) {
    this.#deps = deps;
  }

  add(broker: number, notification: CorruptSegment | FailedCompaction): void {
    if (notification.type === 'compaction-failed') this.#reportUncompacted(broker, notification);
    else this.#handling = this.#handling.then(() => this.#handleCorruption(broker, notification));
  }

  #reportUncompacted(broker: number, { type: _, message, file, ...fault }: FailedCompaction): void {
    this.#deps.report({
      ...fault,
      broker,
      bytes: 0,
      file: join(this.#deps.logDirOf(broker), file),
      action: 'reported',
      reason: `Compaction stopped here, and is tried again when the log has changed: ${message}`,
    });
  }

  async #handleCorruption(broker: number, corruption: CorruptSegment): Promise<void> {
    const replaced = await this.#rereplicate(broker, corruption);
    if (replaced === 'gone') return;
    const { topic, partition, position, fromOffset, bytes, message } = corruption;
    const path = this.#deps.logDirOf(broker);
    const report = { broker, topic, partition, position, fromOffset };
    if (replaced !== undefined) {
      const reason = `${message} The records from here on are fetched again from the leader.`;
      const file = join(path, replaced.file);
      this.#deps.report({ ...report, ...replaced, file, position: 0, action: 'set aside', reason });
      return;
    }
    const reason = `${message} ${this.#hintFor(broker, corruption)}`;
    this.#deps.report({ ...report, file: join(path, corruption.file), bytes, action: 'reported', reason });
  }

  /**
   * Makes the broker set the corrupt segment aside and fetch its records again. Returns undefined if no other
   * replica has them, and 'gone' if the segment was deleted meanwhile.
   */
  async #rereplicate(broker: number, { id }: CorruptSegment): Promise<SetAsideSegment | 'gone' | undefined> {
    const { clock, changes, isr, topics, brokers } = this.#deps;
    for (;;) {
      const info = topics.find(id);
      const handle = brokers.running(broker);
      const hasPeers = info?.isr.some((other) => other !== broker) === true;
      if (handle === undefined || !hasPeers || changes.isClosing) return undefined;
      if (brokers.running(info.leader) === undefined) return undefined;
      try {
        if (info.leader === broker) await this.#replaceLeader(info);
        return await isr.whileOutOfIsr(broker, id, async () => {
          // This request has no timeout: a hung broker may still execute it, and its replica must stay out of
          // the ISR until then.
          const request = { type: 're-replicate', partition: id } as const;
          return (await handle.request(request, Number.POSITIVE_INFINITY)) ?? 'gone';
        });
      } catch {
        // No other replica can lead right now, this one is the leader again, or the broker has exited.
        await pause(clock, RETRY_MS);
      }
    }
  }

  async #replaceLeader({ topic, partition, leader }: PartitionInfo): Promise<void> {
    const command = { type: 'elect-leader', topic, partition, insteadOf: leader } as const;
    await this.#deps.changes.submit(command, ELECTION_TIMEOUT_MS);
  }

  #hintFor(broker: number, { file }: CorruptSegment): string {
    const directory = join(this.#deps.logDirOf(broker), parentOf(file));
    return `No other replica is in sync. With the cluster stopped, \`npx tidemark log repair ${directory}\` shows what a repair would drop.`;
  }
}
