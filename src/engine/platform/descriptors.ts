import { MAX_CONNECTIONS, MAX_OPEN_FILES } from '../common/limits.ts';
import { softLimit } from './process-limits.ts';

/**
 * Assumed if the system does not report its descriptor limit. Windows allows this many, and most other
 * systems more.
 */
const DEFAULT_DESCRIPTOR_LIMIT = 8_192;
/**
 * The shares of the process's descriptors for log files and for client connections. The rest is for
 * checkpoints, metadata, threads, and the user's own code.
 */
const LOGS_SHARE = 1 / 2;
const CONNECTIONS_SHARE = 1 / 4;
/**
 * A broker's share does not shrink when others are added, so the shares are computed for at least this many.
 */
const MIN_BROKERS = 3;

/**
 * Node raises the limit as far as it may when it starts. It is read once, because it cannot be read when all
 * descriptors are in use.
 */
const allowed = softLimit('open files') ?? DEFAULT_DESCRIPTOR_LIMIT;

export function openFilesPerBroker(brokers: number, descriptors = allowed): number {
  return shareOf(descriptors * LOGS_SHARE, brokers, MAX_OPEN_FILES);
}

export function connectionsPerBroker(brokers: number, descriptors = allowed): number {
  return shareOf(descriptors * CONNECTIONS_SHARE, brokers, MAX_CONNECTIONS);
}

function shareOf(descriptors: number, brokers: number, max: number): number {
  return Math.max(1, Math.min(max, Math.floor(descriptors / Math.max(MIN_BROKERS, brokers))));
}
