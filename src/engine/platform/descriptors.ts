import { readFileSync } from 'node:fs';
import { MAX_CONNECTIONS, MAX_OPEN_FILES } from '../common/limits.ts';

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

/** The limit is read once at the start, because it cannot be read when all descriptors are in use. */
const allowed = descriptorsAllowed();

export function openFilesPerBroker(brokers: number, descriptors = allowed): number {
  return shareOf(descriptors * LOGS_SHARE, brokers, MAX_OPEN_FILES);
}

export function connectionsPerBroker(brokers: number, descriptors = allowed): number {
  return shareOf(descriptors * CONNECTIONS_SHARE, brokers, MAX_CONNECTIONS);
}

function shareOf(descriptors: number, brokers: number, max: number): number {
  return Math.max(1, Math.min(max, Math.floor(descriptors / Math.max(MIN_BROKERS, brokers))));
}

/** Reads the soft limit, which Node raises to the highest allowed value when it starts. */
function descriptorsAllowed(): number {
  try {
    const [, soft] = /^Max open files +(\S+)/m.exec(readFileSync('/proc/self/limits', 'latin1')) ?? [];
    return soft === 'unlimited' ? Number.POSITIVE_INFINITY : Number(soft ?? DEFAULT_DESCRIPTOR_LIMIT);
  } catch {
    return DEFAULT_DESCRIPTOR_LIMIT;
  }
}
