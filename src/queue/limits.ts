// The limits of queues and jobs, each with its reason.
import { KIB, MIB } from '../engine/common/limits.ts';

/** A hundred years, so that sums of times stay exact. */
export const MAX_JOB_DELAY_MS = 100 * 365 * 24 * 3_600_000;

/** The largest value of a timer. It limits the duration of an attempt, and of a lease. */
export const MAX_JOB_TIMEOUT_MS = 2 ** 31 - 1;

/** A worker renews its leases when a third of their time is over, and a busy event loop may be late. */
export const MIN_JOB_LEASE_MS = 1_000;

/** Applies to the options `attempts` and `maxStalls`. */
export const MAX_JOB_ATTEMPTS = 1_000_000;

/** The most urgent priority. The default is 0, and the least urgent is the negative of this. */
export const MAX_JOB_PRIORITY = 1_000_000;

/** Applies to the id, the key and the name of a job, which a queue's leader keeps in memory. */
export const MAX_JOB_NAME_BYTES = 256;

/** The id of a scheduled job is the name of its schedule and the time of its tick. */
export const MAX_SCHEDULE_NAME_BYTES = 200;

/** A job with all of these at their limits must fit into one response. */
export const MAX_JOB_VALUE_BYTES = 1_000_000;
export const MAX_JOB_RESULT_BYTES = 500_000;
export const MAX_JOB_PROGRESS_BYTES = 32_000;
export const MAX_JOB_ERROR_BYTES = 8_000;
export const MAX_JOB_ERRORS = 50;
export const MAX_JOB_TRACE_BYTES = 2_000;

/** A dead letter has the newest errors of its job that fit into this size. */
export const MAX_DEAD_LETTER_ERROR_BYTES = 64_000;
/** How often a value is passed on from one queue to its `deadLetter` queue. Its letter names all of them. */
export const MAX_DEAD_LETTER_HOPS = 10;
/** A value and its errors, with room for the other fields. */
export const MAX_DEAD_LETTER_BYTES = MAX_JOB_VALUE_BYTES + MAX_DEAD_LETTER_ERROR_BYTES + 16_000;

/** The steps of one job, and their size with its signals and its children's results. Each run of the job reads all of them. */
export const MAX_JOB_STEPS = 10_000;
export const MAX_JOB_STEP_BYTES = 64 * MIB;

/** Each call carries the keys of its nearest ancestors, so that key order lets no child wait for one of them. */
export const MAX_ANCESTOR_KEYS = 100;

/** Applies to the body of a signal, and to the number of a job's signals. */
export const MAX_JOB_SIGNAL_BYTES = 100_000;
export const MAX_JOB_SIGNALS = 10_000;

/** The memory of all schedules of a queue, at two kilobytes each plus their values. */
export const MAX_SCHEDULE_BYTES = 64 * MIB;

/** The jobs of a broker's queues, as `QueueLog.size` counts them. The broker needs 16 MiB of its heap for itself. */
export const jobLimit = (heapBytes: number): number => Math.max(MIB, heapBytes - 16 * MIB) / 1_536;
/** At 384 bytes each, this many times as much fits. That leaves room for errors, and for the queues of failed brokers. */
export const MAX_LOADED_SHARE = 4;
/**
 * At this multiple of the limit, even an empty queue rejects new jobs. Equal shares alone do not bound the total,
 * because a queue keeps its jobs when new queues make its share smaller.
 */
export const MAX_SENT_SHARE = 2;
/** From this part of the limit on, the broker warns and reports a problem. */
export const WARNING_SHARE = 1 / 2;
/**
 * The part of the limit for the completed and cancelled jobs that a broker may evict early. It is below WARNING_SHARE,
 * so that those jobs alone cause no warning.
 */
export const EVICTABLE_SHARE = 1 / 4;
/** Early eviction leaves a queue this many jobs of each state, so that a job that has just finished can still be read. */
export const MIN_KEPT_JOBS = 100;

/** Limits a worker's concurrency times its batch size. */
export const MAX_JOBS_PER_WORKER = 20_000;

/** Keeps a request short, because the other requests of its queue wait for it. */
export const MAX_JOBS_PER_REQUEST = 1_000;

/** A request of a queue's client takes no more jobs beyond this size. Its changes are one batch in the log. */
export const MAX_QUEUE_REQUEST_BYTES = 128 * KIB;

/** A response of a queue's leader takes no more jobs beyond this size. */
export const MAX_QUEUE_RESPONSE_BYTES = MIB;

/** Every dead letter is held for a moment. Held letters count as stuck once none has been delivered for this long. */
export const DEAD_LETTERS_STUCK_MS = 5_000;
