// An outage that the application has caused itself, as a test does, is no reason for a client to print a warning. The
// cluster flags such outages in the shared memory of its handle, where all clients of its process can read them.
import type { ErrorCode, TidemarkError } from '../engine/common/errors.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import { getEnvironmentData, setEnvironmentData } from '../engine/platform/channel.ts';
import { type ClusterHandle, OUTAGE_FLAGS_WORD } from '../engine/shared/attach-channel.ts';
import { outagesOf } from './health.ts';

const OutageFlag = { OUTAGE: 1, CLOSED: 2, TOPICS_DELETED: 4 } as const;
/** Clients report an outage for a while after its end, until their requests succeed again. */
const RECOVERY_MS = 10_000;
/** Long enough for clients to close after their cluster. Later, another process may be running it. */
const KEEP_CLOSED_MS = 60_000;
const MISSING_TOPIC_CODES: readonly ErrorCode[] = [
  'UNKNOWN_TOPIC_OR_PARTITION',
  'UNKNOWN_TOPIC_ID',
  'QUEUE_NOT_FOUND',
];
/** An outage also causes these: a close() that gives up, and members and workers whose sessions have expired. */
const EXPIRY_CODES: readonly ErrorCode[] = [
  'CLOSED',
  'UNKNOWN_MEMBER_ID',
  'ILLEGAL_GENERATION',
  'REBALANCE_IN_PROGRESS',
  'JOB_STALLED',
];

/** A thread finds the clusters that it has started, and those that its parent found when it started the thread. */
export function findLocalCluster(clusterId: string | undefined): ClusterHandle | undefined {
  return getEnvironmentData(keyOf(clusterId)) as ClusterHandle | undefined;
}

function keyOf(clusterId: string | undefined): string {
  return `tidemark cluster ${clusterId}`;
}

/** Whether the application has caused a client's warning, with a fault, or by stopping a broker or the whole cluster. */
export function isDeliberate(
  handle: ClusterHandle | undefined,
  { code, retriable }: TidemarkError,
  ignoredFlags = 0,
): boolean {
  const flags = handle === undefined ? 0 : Atomics.load(handle.state, OUTAGE_FLAGS_WORD) & ~ignoredFlags;
  if (MISSING_TOPIC_CODES.includes(code)) return (flags & OutageFlag.TOPICS_DELETED) !== 0;
  const isFromOutage = (retriable && code !== 'CORRUPT_MESSAGE') || EXPIRY_CODES.includes(code);
  return isFromOutage && (flags & (OutageFlag.OUTAGE | OutageFlag.CLOSED)) !== 0;
}

function unregister(handle: ClusterHandle): void {
  Atomics.store(handle.state, OUTAGE_FLAGS_WORD, 0);
  // The directory may have been opened again.
  if (findLocalCluster(handle.clusterId) === handle)
    setEnvironmentData(keyOf(handle.clusterId), undefined as never);
}

/** Keeps the flags in a cluster's handle up to date. */
export class DeliberateOutages {
  readonly #coordinator: Coordinator;
  #isOngoing = false;
  #cancelRecoveryTimer: (() => void) | undefined;

  constructor(coordinator: Coordinator) {
    this.#coordinator = coordinator;
    setEnvironmentData(keyOf(coordinator.handle.clusterId), coordinator.handle);
    const update = (): void => this.#update();
    coordinator.addListener({
      brokerChanged: update,
      brokerStarted: update,
      brokerEnded: update,
      topicsChanged: update,
    });
  }

  /** Like isDeliberate(), but ignores CLOSED: the cluster's own clients close first, so their warnings about that are real. */
  explains(warning: TidemarkError): boolean {
    return isDeliberate(this.#coordinator.handle, warning, OutageFlag.CLOSED);
  }

  /** From now on, clients are expected to wait for topics that were deleted under them. */
  expectMissingTopics(): void {
    Atomics.or(this.#coordinator.handle.state, OUTAGE_FLAGS_WORD, OutageFlag.TOPICS_DELETED);
  }

  /** Call this when the cluster stops serving its clients. */
  close(): void {
    const { handle, platform } = this.#coordinator;
    Atomics.or(handle.state, OUTAGE_FLAGS_WORD, OutageFlag.CLOSED);
    platform.clock.schedule(KEEP_CLOSED_MS, () => unregister(handle));
  }

  #update(): void {
    const { brokers, handle, platform } = this.#coordinator;
    const down = brokers.all.filter((broker) => broker.handle.state !== 'running');
    const isAccidental = down.some((broker) => !brokers.isDownOnPurpose(broker.handle.id));
    const wasOngoing = this.#isOngoing;
    // An outage can outlast the restart of its brokers, as when all replicas of a partition were in their memory.
    this.#isOngoing =
      !isAccidental && (wasOngoing || down.length > 0) && outagesOf(this.#coordinator).length > 0;
    const end = (): void => void Atomics.and(handle.state, OUTAGE_FLAGS_WORD, ~OutageFlag.OUTAGE);
    if (isAccidental) end();
    else if (this.#isOngoing) {
      this.#cancelRecoveryTimer?.();
      Atomics.or(handle.state, OUTAGE_FLAGS_WORD, OutageFlag.OUTAGE);
    } else if (wasOngoing) this.#cancelRecoveryTimer = platform.clock.schedule(RECOVERY_MS, end);
  }
}
