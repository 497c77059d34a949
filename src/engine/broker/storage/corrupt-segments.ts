import type { ErrorCode } from '../../common/errors.ts';
import type { Extent } from '../../common/types.ts';
import type { Replica } from '../../core/replication/replica.ts';
import { CorruptSegmentError, type Segment } from '../../log/segments/segment.ts';
import type { OpenedReplica, SetAsideSegment } from '../../shared/control-messages.ts';
import type { LogServices } from '../api/log-services.ts';
import type { BrokerContext } from '../broker-services.ts';
import type { CatchUp } from '../replication/catch-up.ts';
import { segmentLogOf } from './replica-loader.ts';

/**
 * Reads a log with CRC checks for the broker itself, which must not act on corrupt records. Throws on
 * corruption if another replica has the records and can lead. Otherwise reports it, and returns the records
 * as they are.
 */
export function readVerified(
  broker: Pick<LogServices, 'handleReadError'>,
  replica: Replica,
  offset: number,
  maxBytes: number,
  end: number,
): Extent | undefined {
  const { log, info } = replica;
  try {
    return log.read(offset, maxBytes, end, true);
  } catch (error) {
    if (!(error instanceof CorruptSegmentError) || info.isr.length > 1) throw error;
    broker.handleReadError(replica, error);
    return log.read(offset, maxBytes, end);
  }
}

interface Corruption {
  readonly position: number;
  /** The first offset that cannot be read. */
  readonly fromOffset: number;
  readonly message: string;
}

/**
 * Tracks this broker's corrupt segments, found by recovery, the scrubber or a read. Each is counted and reported to
 * the main thread once. The replica then leaves the ISR and fetches the segment from the leader again. If
 * this broker leads, another one takes over first. If none can, the segment stays as it is.
 */
export class CorruptSegments {
  readonly #context: BrokerContext;
  readonly #catchUp: Pick<CatchUp, 'follow'>;
  readonly #saveLowered: () => Promise<boolean>;
  /** Maps each corrupt segment to its replica. publish() drops those that are gone. */
  readonly #known = new Map<Segment, Replica>();
  /** The known segments that only recovery has found. A read still reports them: another replica may be in sync by then. */
  readonly #unread = new WeakSet<Segment>();

  constructor(context: BrokerContext, catchUp: Pick<CatchUp, 'follow'>, saveLowered: () => Promise<boolean>) {
    this.#context = context;
    this.#catchUp = catchUp;
    this.#saveLowered = saveLowered;
  }

  /**
   * Handles an error that a read has thrown, and returns the code for the client. Corruption affects only one
   * segment, and another in-sync replica soon leads. Anything else takes the broker's replicas offline.
   */
  handleReadError(replica: Replica, error: unknown): ErrorCode {
    if (error instanceof CorruptSegmentError) {
      this.reportError(replica, error);
      return replica.isLeader && replica.info.isr.length > 1 ? 'NOT_LEADER_OR_FOLLOWER' : 'CORRUPT_MESSAGE';
    }
    this.#context.logs.handleError(error);
    return 'KAFKA_STORAGE_ERROR';
  }

  isReported(segment: Segment): boolean {
    return this.#known.has(segment) && !this.#unread.has(segment);
  }

  /** Adds the segments in which recovery has kept a corrupt batch. The main thread learns of them from `opened`. */
  addKept(opened: readonly OpenedReplica[]): void {
    for (const { id, cuts } of opened) {
      const replica = this.#context.replicas[id];
      for (const { action, file } of cuts) {
        const segment = replica && segmentLogOf(replica)?.segmentAt(file);
        if (action !== 'reported' || segment === undefined || this.#known.has(segment)) continue;
        this.#known.set(segment, replica as Replica);
        this.#unread.add(segment);
      }
    }
    this.publish();
  }

  reportError(replica: Replica, error: CorruptSegmentError): void {
    const { path, position, message } = error;
    const segment = segmentLogOf(replica)?.segmentAt(path);
    if (segment === undefined) return;
    const { fromOffset = segment.baseOffset } = error;
    this.report(replica, segment, { position, fromOffset, message });
  }

  report(replica: Replica, segment: Segment, { position, fromOffset, message }: Corruption): void {
    if (this.isReported(segment)) return;
    this.#unread.delete(segment);
    this.#known.set(segment, replica);
    this.publish();
    const { id } = replica;
    this.#context.metrics.count('corruptSegments');
    const { topic, partition } = replica.info;
    const { path: file, bytes } = segment;
    this.#context.notify({
      type: 'corrupt-segment',
      id,
      topic,
      partition,
      file,
      position,
      bytes: bytes - position,
      fromOffset,
      message,
    });
  }

  /** Publishes whether corruption is left. Re-replication, retention and the removal of a replica all end it. */
  publish(): void {
    const { replicas, metrics } = this.#context;
    for (const [segment, replica] of this.#known)
      if (replicas[replica.id] !== replica || !isPresent(replica, segment)) this.#known.delete(segment);
    metrics.storeCorruptPartition(this.#known.values().next().value?.id ?? -1);
  }

  /**
   * Runs `action`, which uses a replica's log. If it fails on corruption, reports that and resolves to false.
   */
  async guard(replica: Replica, action: () => void | Promise<void>): Promise<boolean> {
    try {
      await action();
      return true;
    } catch (error) {
      if (!(error instanceof CorruptSegmentError)) throw error;
      this.reportError(replica, error);
      return false;
    }
  }

  /**
   * The highest recovery point that this replica may have. The next start scans from there, finds the
   * corruption, and lets another in-sync replica lead. Unlimited if no other is in sync.
   */
  maxRecoveryPoint(replica: Replica): number {
    const hasPeers = replica.info.isr.some((broker) => broker !== this.#context.id);
    return (hasPeers ? this.#firstCorrupt(replica)?.baseOffset : undefined) ?? Number.POSITIVE_INFINITY;
  }

  /**
   * Sets aside the corrupt segment of a follower that has left the ISR, and removes the segments after it.
   * The follower fetches all of them again. Returns undefined if the segment is already gone; the follower
   * still catches up and rejoins the ISR.
   */
  async reReplicate(replica: Replica | undefined): Promise<SetAsideSegment | undefined> {
    if (replica === undefined || replica.state !== 'online' || replica.isLeader) return undefined;
    const { replicas, isr } = replica.info;
    if (isr.includes(this.#context.id)) return undefined;
    if (!replicas.includes(this.#context.id)) {
      // The replica has moved to another broker, so it fetches nothing. If it comes back, the corruption may
      // be reported again.
      const segment = this.#firstCorrupt(replica);
      if (segment !== undefined) this.#known.delete(segment);
      return undefined;
    }
    let setAside: SetAsideSegment | 'deferred' | undefined;
    try {
      setAside = this.#setAside(replica);
    } catch (error) {
      this.#context.logs.handleError(error);
      return undefined;
    }
    if (setAside === 'deferred') return (await this.#saveLowered()) ? this.reReplicate(replica) : undefined;
    this.#catchUp.follow(replica);
    return setAside;
  }

  #setAside(replica: Replica): SetAsideSegment | 'deferred' | undefined {
    const segment = this.#firstCorrupt(replica);
    const log = segmentLogOf(replica);
    if (segment === undefined || log === undefined) return undefined;
    const { bytes, baseOffset: fromOffset } = segment;
    const file = log.setAside(segment);
    if (file === undefined) return 'deferred';
    this.#context.logs.republish(replica);
    return { file, bytes, fromOffset };
  }

  #firstCorrupt(replica: Replica): Segment | undefined {
    if (this.#known.size === 0) return undefined;
    return segmentLogOf(replica)?.segments.find((segment) => this.#known.has(segment));
  }
}

function isPresent(replica: Replica, segment: Segment): boolean {
  return segmentLogOf(replica)?.segmentAt(segment.path) === segment;
}
