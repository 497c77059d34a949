// The limits for processes that share a data directory.
import { KIB, MIB } from '../engine/common/limits.ts';

/** How long opening a data directory waits for a missing or unresponsive host. */
export const DEFAULT_HOST_TIMEOUT_MS = 10_000;

/** Limits the first message to a host, which arrives before the process is authenticated. */
export const MAX_HELLO_BYTES = 16 * KIB;

/**
 * The maximum size of one request from a connected process to the host. It also limits how many bytes the host buffers
 * for a process that is not reading its messages.
 */
export const MAX_HOST_MESSAGE_BYTES = 64 * MIB;
