import { requireInteger, requireOptions, TidemarkError } from '../common/errors.ts';
import { MAX_READ_BYTES } from '../common/limits.ts';
import type { Isolation, ReadResult } from '../common/types.ts';
import { checkBroker, checkIsolation, checkRack, TIME_MAX_MS } from './argument-checks.ts';
import { Reading } from './reading.ts';
import type { Session } from './session.ts';

export interface ReadOptions {
  readonly partition: number;
  /** The first offset to read. Give this or `timestamp`. */
  readonly offset?: number;
  /**
   * Starts at the first record that is not older than this, in milliseconds since 1970, or at the end if all
   * are older.
   */
  readonly timestamp?: number;
  /** How many bytes of batches to read; default 1 MiB. At least one batch is read, however large it is. */
  readonly maxBytes?: number;
  /** How long to wait for a record if there is none yet; default 0. */
  readonly waitMs?: number;
  /** Reads from this replica instead of the leader, up to the high watermark that it knows. */
  readonly broker?: number;
  /**
   * Reads from an in-sync replica in this rack, or from the leader if there is none. Default: the rack given
   * to connect.
   */
  readonly rack?: string;
  /**
   * How long to retry, beyond `waitMs`, while there is no leader. Default: the cluster's deliveryTimeoutMs.
   */
  readonly timeoutMs?: number;
  /**
   * Which records of transactions are read. Default: 'read_committed', only those of committed transactions.
   * Records behind a transaction that is under way have to wait for its end.
   */
  readonly isolation?: Isolation;
}

const READ_DEFAULT_BYTES = 1 << 20;

const OPTIONS = [
  'partition',
  'offset',
  'timestamp',
  'maxBytes',
  'waitMs',
  'broker',
  'rack',
  'timeoutMs',
  'isolation',
];
const EXAMPLE = '{ partition: 0, offset: 0 }';

/**
 * Reads committed records of a partition.
 *
 * @internal
 */
export async function read(session: Session, topic: string, options: ReadOptions): Promise<ReadResult> {
  session.requireOpen();
  if (options === undefined)
    throw new TidemarkError('INVALID_ARGUMENT', `read options must be an object, such as ${EXAMPLE}.`);
  requireOptions('read options', options, OPTIONS);
  const { maxBytes = READ_DEFAULT_BYTES, waitMs = 0, timeoutMs = session.deliveryTimeoutMs } = options;
  const request = {
    topic,
    ...startOf(options),
    partition: requireInteger('partition', options.partition, 0),
    maxBytes: Math.min(requireInteger('maxBytes', maxBytes, 1), MAX_READ_BYTES),
    waitMs: requireInteger('waitMs', waitMs, 0, TIME_MAX_MS),
    timeoutMs: requireInteger('timeoutMs', timeoutMs, 1),
    broker: options.broker === undefined ? undefined : checkBroker(options.broker, 'broker'),
    rack: rackOf(options, session),
    isolation: checkIsolation(options.isolation),
  };
  if (request.broker !== undefined && request.rack !== undefined)
    throw new TidemarkError('INVALID_ARGUMENT', 'A read takes either broker or rack, not both.');
  const { partitions } = await session.topic(topic);
  // Another client may just have added the partition.
  if (request.partition >= partitions.length) await session.metadata.find(topic);
  return new Reading(session, request).answer;
}

/** The session's rack does not apply if a broker was named. */
function rackOf({ rack, broker }: ReadOptions, session: Session): string | undefined {
  if (rack !== undefined) return checkRack('rack', rack);
  return broker === undefined ? session.rack : undefined;
}

function startOf({ offset, timestamp }: ReadOptions): { offset: number } | { timestamp: number } {
  if (offset === undefined && timestamp === undefined)
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `A read needs an offset or a timestamp, for example ${EXAMPLE}.`,
    );
  if (timestamp === undefined) return { offset: requireInteger('offset', offset, 0) };
  if (offset === undefined) return { timestamp: requireInteger('timestamp', timestamp, 0) };
  throw new TidemarkError('INVALID_ARGUMENT', 'A read takes either offset or timestamp, not both.');
}
