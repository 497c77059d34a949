import { closedError, reportUnhandled, TidemarkError } from '../common/errors.ts';
import { BACKUP_CUT_TIMEOUT_MS } from '../common/limits.ts';
import { type MetadataImage, type MetadataPartition, recordsOf } from '../core/metadata/image.ts';
import { encodeRecords } from '../core/metadata/records.ts';
import type { Member } from '../core/raft/index.ts';
import { BACKUP_LINKS_SUFFIX } from '../log/files/file-names.ts';
import type { Platform } from '../platform/ports.ts';
import { pause } from '../platform/timers.ts';
import { type ClusterCut, type CutRequest, type LogCut, logKey } from '../shared/backup-cut.ts';
import type { ControlRequest, ControlResult } from '../shared/control-messages.ts';
import type { BrokerHandle } from './broker-handle.ts';
import type { CoordinatorContext } from './context.ts';

const RETRY_MS = 50;

interface BackupCutsDeps extends Pick<CoordinatorContext, 'directory' | 'metadata' | 'topics' | 'brokers'> {
  readonly platform: Platform;
}

/** Takes the cuts that backups copy, and owns the directories with their hard links. */
export class BackupCuts {
  readonly #deps: BackupCutsDeps;
  /** Maps each running backup to the name that its directory has on the brokers, once it has one. */
  readonly #backups = new Map<string, string | undefined>();
  /** Cuts and removals run one at a time, because a broker prepares only one cut. */
  #last: Promise<unknown> = Promise.resolve();

  constructor(deps: BackupCutsDeps) {
    this.#deps = deps;
  }

  /** Takes a cut as soon as every partition has a leader. Appends go on meanwhile. */
  take(request: CutRequest): Promise<ClusterCut> {
    const { clock } = this.#deps.platform;
    const deadlineMs = clock.nowMs() + BACKUP_CUT_TIMEOUT_MS;
    this.#backups.set(request.id, undefined);
    return this.#inOrder(async () => {
      for (; this.#backups.has(request.id); await pause(clock, RETRY_MS)) {
        const cut = await this.#attempt(request, deadlineMs);
        if (cut !== undefined) return cut;
        if (clock.nowMs() >= deadlineMs) throw this.#timeoutError();
      }
      throw closedError('cluster');
    });
  }

  /** Removes the links of a backup that has ended. */
  async release(id: string): Promise<void> {
    if (this.#backups.delete(id)) await this.#inOrder(() => this.#removeUnused());
  }

  /** Call this when the brokers have stopped. */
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

  /** Resolves to undefined if a leader is missing, or has changed at the wrong moment. */
  async #attempt({ id, earlier, suspect }: CutRequest, deadlineMs: number): Promise<ClusterCut | undefined> {
    const { platform, metadata } = this.#deps;
    const cutId = platform.newUuid();
    const directory = `${cutId}${BACKUP_LINKS_SUFFIX}`;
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
        return { type: 'prepare-cut', directory, marker, partitions };
      });
      if (responses?.every(Boolean) !== true || platform.clock.nowMs() >= deadlineMs) return undefined;
      prepared = image;
    } while (!hasSameLeaders(prepared, metadata.image));
    // Nothing is awaited since that check, so the metadata and the marker belong to the same moment.
    const { image, voters } = metadata;
    Atomics.store(marker, 0, 1);
    const logs = await this.#askLeaders(image, () => ({ type: 'take-cut' }));
    if (logs === undefined) return undefined;
    await this.#deps.directory.recordCut(cutId);
    return clusterCut(cutId, image, voters, logs.flat());
  }

  /** Resolves to undefined unless every partition has a leader, and all of them respond with a value. */
  async #askLeaders<Request extends ControlRequest>(
    image: MetadataImage,
    requestOf: (broker: number) => Request,
  ): Promise<Exclude<ControlResult<Request>, undefined>[] | undefined> {
    const handles = Array.from(image.fields.led.keys(), (id) => this.#deps.brokers.find(id)?.handle);
    if (!handles.every((handle): handle is BrokerHandle => handle?.isRunning === true)) return undefined;
    // All brokers have to be done before an error is thrown, because their links are then removed.
    const results = await Promise.allSettled(
      handles.map((handle) => handle.request(requestOf(handle.id), BACKUP_CUT_TIMEOUT_MS)),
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
        : (topics.infosOf([stuck.id])[0]?.unavailable ??
          `Partition ${stuck.partition} of '${stuck.topic}' has no running leader. Start its brokers, and try again.`);
    return new TidemarkError(
      'LEADER_NOT_AVAILABLE',
      `A backup needs a leader for every partition, and has waited ${BACKUP_CUT_TIMEOUT_MS} ms for the cluster. ${reason}`,
    );
  }
}

function hasSameLeaders(one: MetadataImage, other: MetadataImage): boolean {
  return (
    one.partitionCount === other.partitionCount &&
    one.partitions().every(({ id, epoch }) => other.partition(id)?.epoch === epoch)
  );
}

function clusterCut(
  id: string,
  image: MetadataImage,
  voters: readonly Member[],
  logs: readonly LogCut[],
): ClusterCut {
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
