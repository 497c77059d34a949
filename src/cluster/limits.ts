// The limits of a shared data directory, each with its reason.
import { KIB, MIB } from '../engine/common/limits.ts';

/** How long opening a data directory waits for a missing or unresponsive host. */
export const DEFAULT_HOST_TIMEOUT_MS = 10_000;

/** Limits the first message to a host, which arrives before the process is authenticated. */
export const MAX_HELLO_BYTES = 16 * KIB;

/** Limits both a host's unsent messages to a connected process, and one request of that process. */
export const MAX_HOST_MESSAGE_BYTES = 64 * MIB;
