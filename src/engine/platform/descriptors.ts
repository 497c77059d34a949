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
 * The descriptors are divided among at least this many brokers. That leaves some for brokers that are added later,
 * because the share of a running broker never shrinks.
 */
const MIN_BROKERS = 3;

/**
 * The process's limit on file descriptors, which Node.js raises to the maximum at startup. It is read at import,
 * because reading it needs a free descriptor.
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
