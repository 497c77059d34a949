import { closedError, reportUnhandled, TidemarkError } from '../common/errors.ts';
import { BACKUP_POINT_TIMEOUT_MS } from '../common/limits.ts';
import { type MetadataImage, type MetadataPartition, recordsOf } from '../core/metadata/image.ts';
import { encodeRecords } from '../core/metadata/records.ts';
import type { Member } from '../core/raft/index.ts';
import { BACKUP_LINKS_SUFFIX } from '../log/files/file-names.ts';
import type { Platform } from '../platform/ports.ts';
import { pause } from '../platform/timers.ts';
import {
  type BackupPoint,
  type BackupPointRequest,
  type LogAtBackupPoint,
  logKey,
} from '../shared/backup-point.ts';
import type { ControlRequest, ControlResult } from '../shared/control-messages.ts';
import type { BrokerHandle } from './broker-handle.ts';
import type { CoordinatorContext } from './context.ts';

const RETRY_MS = 50;

interface BackupPointsDeps extends Pick<CoordinatorContext, 'directory' | 'metadata' | 'topics' | 'brokers'> {
  readonly platform: Platform;
}

/**
 * Takes backup points. A backup point is the metadata and the ends of all leaders' logs at one moment. The leaders
 * hard-link their segments for the backup to copy, and this class removes the links afterwards.
 */
export class BackupPoints {
  readonly #deps: BackupPointsDeps;
  /**
   * Maps the id of each running backup to the name of the directory in which each broker puts the hard links. The name
   * is undefined before the first attempt.
   */
  readonly #backups = new Map<string, string | undefined>();
  /** Backup points are taken and removed one at a time, because a broker can prepare only one backup point. */
  #last: Promise<unknown> = Promise.resolve();

  constructor(deps: BackupPointsDeps) {
    this.#deps = deps;
  }

  /** Takes a backup point as soon as every partition has a leader. Appends continue meanwhile. */
  take(request: BackupPointRequest): Promise<BackupPoint> {
    const { clock } = this.#deps.platform;
    const deadlineMs = clock.nowMs() + BACKUP_POINT_TIMEOUT_MS;
    this.#backups.set(request.id, undefined);
    return this.#inOrder(async () => {
      for (; this.#backups.has(request.id); await pause(clock, RETRY_MS)) {
        const point = await this.#attempt(request, deadlineMs);
        if (point !== undefined) return point;
        if (clock.nowMs() >= deadlineMs) throw this.#timeoutError();
      }
      throw closedError('cluster');
    });
  }

  /** Removes the links of a backup that has ended. */
  async release(id: string): Promise<void> {
    if (this.#backups.delete(id)) await this.#inOrder(() => this.#removeUnused());
  }

  /** Removes the hard links of all backups. Call this when the brokers have stopped. */
  async close(): Promise<void> {
    for (const id of this.#backups.keys()) this.release(id).catch(reportUnhandled);
    await this.#last;
  }

  #inOrder<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#last.then(work);
    this.#last = result.catch(() => undefined);
    return result;
  }

  #removeUnused(): Promise<void> {
    return this.#deps.directory.removeBackupLinks(
      [...this.#backups.values()].filter((name) => name !== undefined),
    );
  }

  /**
   * Tries once to take a backup point. Resolves to undefined if a partition has no running leader, if a leader could
   * not do its part, or if the deadline has passed.
   */
  async #attempt(
    { id, earlier, suspect }: BackupPointRequest,
    deadlineMs: number,
  ): Promise<BackupPoint | undefined> {
    const { platform, metadata } = this.#deps;
    const pointId = platform.newUuid();
    const directory = `${pointId}${BACKUP_LINKS_SUFFIX}`;
    this.#backups.set(id, directory);
    await this.#removeUnused();
    const marker = new Int32Array(new SharedArrayBuffer(4));
    let prepared: MetadataImage;
    do {
      const { image } = metadata;
      const responses = await this.#askLeaders(image, (broker) => {
        const partitions = image.partitionsLedBy(broker).map((info) => ({
          id: info.id,
          epoch: info.epoch,
          earlier: earlier.get(logKey(info)),
          suspect: suspect?.log === logKey(info) ? suspect.offset : undefined,
        }));
        return { type: 'prepare-backup-point', directory, marker, partitions };
      });
      if (responses?.every(Boolean) !== true || platform.clock.nowMs() >= deadlineMs) return undefined;
      prepared = image;
    } while (!hasSameLeaders(prepared, metadata.image));
    // Setting the marker fixes the moment of the backup point. Nothing was awaited since hasSameLeaders(), so the
    // metadata read here still names the leaders that were prepared.
    const { image, voters } = metadata;
    Atomics.store(marker, 0, 1);
    const logs = await this.#askLeaders(image, () => ({ type: 'take-backup-point' }));
    if (logs === undefined) return undefined;
    await this.#deps.directory.recordBackupPoint(pointId);
    return backupPointOf(pointId, image, voters, logs.flat());
  }

  /**
   * Sends a request to each broker that leads a partition, and returns the responses. Resolves to undefined if a
   * partition has no running leader, or a leader returns no value. Rejects if a leader reports a storage error.
   */
  async #askLeaders<Request extends ControlRequest>(
    image: MetadataImage,
    requestOf: (broker: number) => Request,
  ): Promise<Exclude<ControlResult<Request>, undefined>[] | undefined> {
    const handles = Array.from(image.fields.led.keys(), (id) => this.#deps.brokers.find(id)?.handle);
    if (!handles.every((handle): handle is BrokerHandle => handle?.isRunning === true)) return undefined;
    // Wait for all brokers before throwing. After an error the hard links are removed, and no broker may still be
    // creating links then.
    const results = await Promise.allSettled(
      handles.map((handle) => handle.request(requestOf(handle.id), BACKUP_POINT_TIMEOUT_MS)),
    );
    const values = results.map((result) => {
      if (result.status === 'fulfilled') return result.value;
      if (result.reason.code === 'KAFKA_STORAGE_ERROR') throw result.reason;
      return undefined;
    });
    return values.includes(undefined) ? undefined : (values as Exclude<ControlResult<Request>, undefined>[]);
  }

  #timeoutError(): TidemarkError {
    const { metadata, topics, brokers } = this.#deps;
    const stuck = metadata.image
      .partitions()
      .find(({ leader }) => brokers.find(leader)?.handle.isRunning !== true);
    const reason =
      stuck === undefined
        ? 'Its leaders kept changing, or did not respond. Try again.'
        : (topics.visible.get(stuck.topic)?.partitions[stuck.partition]?.unavailable ??
          `Partition ${stuck.partition} of '${stuck.topic}' has no running leader. Start its brokers, and try again.`);
    return new TidemarkError(
      'LEADER_NOT_AVAILABLE',
      `A backup needs a leader for every partition, and has waited ${BACKUP_POINT_TIMEOUT_MS} ms for the cluster. ${reason}`,
    );
  }
}

function hasSameLeaders(one: MetadataImage, other: MetadataImage): boolean {
  return (
    one.partitionCount === other.partitionCount &&
    one.partitions().every(({ id, epoch }) => other.partition(id)?.epoch === epoch)
  );
}

function backupPointOf(
  id: string,
  image: MetadataImage,
  voters: readonly Member[],
  logs: readonly LogAtBackupPoint[],
): BackupPoint {
  // A backup has only the leader's copy of a partition. The other replicas fetch it when the backup is opened.
  const records = recordsOf(image).map((record) => {
    if (record.type !== 'partition') return record;
    const { eligible: _, ...partition } = record;
    return { ...partition, isr: [record.leader] };
  });
  return {
    id,
    partitions: logs.map((log) => {
      const { topic, topicId, partition, leader, replicas } = image.partition(log.id) as MetadataPartition;
      return { ...log, topic, topicId, partition, leader, replicas };
    }),
    brokers: image.brokers().map(({ id, directoryId }) => ({ id, directoryId })),
    voters,
    metadata: { index: image.offset, term: image.term, data: encodeRecords(records) },
  };
}
