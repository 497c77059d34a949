// The limits of queues and jobs.
import { KIB, MAX_MESSAGE_BYTES, MIB } from '../engine/common/limits.ts';

/** The longest delay: a hundred years. Delays are limited so that adding them to a time gives an exact integer. */
export const MAX_JOB_DELAY_MS = 100 * 365 * 24 * 3_600_000;

/** The longest `delayMs` that a caller may pass: 30 years. A larger number is probably a timestamp. */
export const MAX_NEW_DELAY_MS = 30 * 365 * 24 * 3_600_000;

/** The longest timeout of an attempt, and the longest lease. This is the largest delay that `setTimeout` accepts. */
export const MAX_JOB_TIMEOUT_MS = 2 ** 31 - 1;

/** The shortest `leaseMs`. A worker needs time to renew its leases, even if a busy event loop delays the renewal. */
export const MIN_JOB_LEASE_MS = 1_000;

/** Applies to the options `attempts` and `maxStalls`. */
export const MAX_JOB_ATTEMPTS = 1_000_000;

/** The highest priority. The lowest priority is the negative of this value, and the default is 0. */
export const MAX_JOB_PRIORITY = 1_000_000;

/** The maximum size of a job's id, of its key and of its name. A queue's leader keeps all three in memory. */
export const MAX_JOB_NAME_BYTES = 256;

/** Lower than MAX_JOB_NAME_BYTES, because the id of a scheduled job is the schedule's name plus a timestamp. */
export const MAX_SCHEDULE_NAME_BYTES = 200;

/** The limits on a job's data. A job that reaches all six limits must still fit into one response. */
export const MAX_JOB_VALUE_BYTES = 1_000_000;
export const MAX_JOB_RESULT_BYTES = 500_000;
export const MAX_JOB_PROGRESS_BYTES = 32_000;
export const MAX_JOB_ERROR_BYTES = 8_000;
export const MAX_JOB_ERRORS = 50;
export const MAX_JOB_TRACE_BYTES = 2_000;

/** The total size of the errors that a dead letter copies from its failed job. Older errors are left out first. */
export const MAX_DEAD_LETTER_ERROR_BYTES = 64_000;
/**
 * How many times a value may be forwarded along a chain of `deadLetter` queues. The dead letter lists every queue in
 * which the value has failed.
 */
export const MAX_DEAD_LETTER_HOPS = 10;
/** The maximum size of a dead letter: the job's value, its errors, and an allowance for the other fields. */
export const MAX_DEAD_LETTER_BYTES = MAX_JOB_VALUE_BYTES + MAX_DEAD_LETTER_ERROR_BYTES + 16_000;

/**
 * The maximum number of steps in one job, and the total size of its steps, signals and child results. They are limited
 * because each run of the job reads all of this data.
 */
export const MAX_JOB_STEPS = 10_000;
export const MAX_JOB_STEP_BYTES = 64 * MIB;

/**
 * How many keys of its nearest ancestors a child job carries. With `orderBy: 'key'`, the child's queue uses the keys to
 * detect a deadlock, in which the child would have to wait for its own ancestor.
 */
export const MAX_ANCESTOR_KEYS = 100;

/** The maximum size of one signal, and the maximum number of signals per job. */
export const MAX_JOB_SIGNAL_BYTES = 100_000;
export const MAX_JOB_SIGNALS = 10_000;

/** The memory that all schedules of a queue may use. Each schedule counts as two kilobytes plus its value. */
export const MAX_SCHEDULE_BYTES = 64 * MIB;

/**
 * Returns the job limit: how many jobs all queues of a broker may hold together, as `QueueLog.size` counts them. The
 * first 16 MiB of the heap are set aside for the broker itself.
 */
export const jobLimit = (heapBytes: number): number => Math.max(MIB, heapBytes - 16 * MIB) / 1_536;
/**
 * Above this multiple of the job limit, the heap is full (at 384 bytes per job). If that happens while a queue loads,
 * the broker unloads its largest queue. The margin above the job limit is for the errors that jobs collect, and for
 * queues taken over from failed brokers.
 */
export const MAX_LOADED_SHARE = 4;
/**
 * At this multiple of the job limit, every queue rejects new jobs, even an empty queue. Between the job limit and this
 * multiple, only a queue that has used up its equal share does. That rule alone would not bound the total, because a
 * queue keeps its jobs when new queues make its share smaller.
 */
export const MAX_SENT_SHARE = 2;
/** When its queues reach this fraction of the job limit, a broker warns and reports a problem. */
export const WARNING_SHARE = 1 / 2;
/**
 * The fraction of the job limit that completed and cancelled jobs may use before the broker evicts them early. It is
 * below WARNING_SHARE, so that these jobs alone cause no warning.
 */
export const EVICTABLE_SHARE = 1 / 4;
/**
 * Early eviction spares this many completed jobs and this many cancelled jobs in each queue, so that a job that has
 * just finished can still be read.
 */
export const MIN_KEPT_JOBS = 100;

/** Limits a worker's concurrency times its batch size. */
export const MAX_JOBS_PER_WORKER = 20_000;

/** The size of a worker's join, which lists its running jobs. Every transport carries a request of this size. */
export const MAX_JOIN_BYTES = MAX_MESSAGE_BYTES;

/** The most jobs that one request may name or list. The queue's other requests have to wait while it is handled. */
export const MAX_JOBS_PER_REQUEST = 1_000;

/** A client adds no more jobs to a request that has reached this size. The leader logs the request as one batch. */
export const MAX_QUEUE_REQUEST_BYTES = 128 * KIB;

/** The size at which a queue's leader stops adding jobs to a response. */
export const MAX_QUEUE_RESPONSE_BYTES = MIB;

/**
 * A queue reports its undelivered dead letters as stuck if it has delivered none of them for this long. A shorter wait
 * is normal.
 */
export const DEAD_LETTERS_STUCK_MS = 5_000;
