// The requests of queue workers. Kafka has no such requests, so their keys lie far outside of its range. They
// are modelled on its share groups (KIP-932): a response contains whole record batches, and a list of the
// jobs in them that the worker now holds.
import { wallTime } from '../../engine/common/wall-time.ts';
import {
  array,
  bool,
  int8,
  int16,
  int32,
  int64,
  nullableString,
  records,
  string,
  struct,
  timestamp,
} from '../../rpc/protocol/schema/fields.ts';
import { api, VersionedSchema } from '../../rpc/protocol/schema/message.ts';

/** The outcome of a job in SettleJobs. */
export const JobOutcome = {
  /** The job is finished, and its record may be deleted. */
  DONE: 0,
  /** The job is tried again after `delayMs`. */
  RETRY: 1,
  /** The job becomes a dead letter, with a reason. */
  REJECT: 2,
  /** The worker holds the job for `delayMs` from now on. */
  EXTEND: 3,
  /**
   * The worker has not begun the job: it is available again, and the attempt does not count. In a request
   * without a worker: the delay of the job ends.
   */
  RELEASE: 4,
  /**
   * The job begins after `delayMs` from now on, and gets another `priority`; -1 changes nothing. Only in a
   * request without a worker.
   */
  RESCHEDULE: 5,
  /** The job is deleted, and another job may use its dedupe id. Only in a request without a worker. */
  REMOVE: 6,
} as const;

/** The states of jobs in ListJobs. Jobs that are done are not listed. */
export const JobState = { WAITING: 0, DELAYED: 1, RUNNING: 2, DEAD: 3, DONE: 4 } as const;

/**
 * Requests jobs from the leader of partitions. It responds once it has one, and after `maxWaitMs` at the
 * latest.
 */
export const receiveJobs = api({
  key: 10_000,
  name: 'ReceiveJobs',
  isDelayed: true,
  versions: [0, 0],
  flexibleFrom: 0,
  request: {
    topic: string(),
    /** Identifies the worker that will hold the jobs. The name must be unique. */
    worker: string(),
    /** How long the worker holds the jobs, unless it extends that. */
    leaseMs: int32({ default: 30_000 }),
    maxWaitMs: int32(),
    /**
     * The limit for all partitions together. 0: the worker wants no more jobs, and its waiting requests at
     * this broker are completed.
     */
    maxJobs: int32({ default: 1 }),
    maxBytes: int32({ default: 1_048_576 }),
    /**
     * A job that was begun this many times and never settled becomes a dead letter instead. A limit that its
     * sender has set takes precedence.
     */
    maxAttempts: int32({ default: 5 }),
    /** Whether jobs with the same key are handed out one after the other. */
    byKey: bool(),
    /** How many jobs of a partition may begin within `limitPerMs`, by all workers together. 0: no limit. */
    limitJobs: int64(),
    limitPerMs: int32({ default: 1_000 }),
    partitions: array(int32()),
  },
  response: {
    partitions: array(
      struct({
        partition: int32(),
        errorCode: int16(),
        /** Jobs with consecutive offsets. */
        jobs: array(
          struct({
            firstOffset: int64(),
            lastOffset: int64(),
            /** The id of the first job. It stays the same when a job moves to another offset. */
            firstId: int64(),
            /** The number of this attempt, beginning with 1. */
            attempt: int32(),
          }),
        ),
        /** The batches may contain further records, which are not for this worker. */
        records: records(),
      }),
    ),
  },
});

/** Reports the outcomes of jobs. The leader responds once they are committed. */
export const settleJobs = api({
  key: 10_001,
  name: 'SettleJobs',
  isDelayed: true,
  versions: [0, 0],
  flexibleFrom: 0,
  request: {
    topic: string(),
    /**
     * The same name as in ReceiveJobs. Empty for jobs that no worker holds: waiting and delayed ones, and
     * dead letters.
     */
    worker: string(),
    partitions: array(
      struct({
        partition: int32(),
        jobs: array(
          struct({
            firstOffset: int64(),
            lastOffset: int64(),
            attempt: int32(),
            outcome: int8(),
            delayMs: int64(),
            reason: nullableString(),
            /** Only used with RESCHEDULE. */
            priority: int8({ tag: 0, default: -1 }),
          }),
        ),
      }),
    ),
  },
  response: {
    partitions: array(
      struct({
        partition: int32(),
        errorCode: int16(),
        /**
         * One error for each entry of `jobs`, unless there is an error for all. INVALID_RECORD_STATE: the
         * worker no longer holds all of these jobs.
         */
        jobErrorCodes: array(int16()),
      }),
    ),
  },
});

/** Counts the jobs of a queue, and lists those in one state. */
export const listJobs = api({
  key: 10_002,
  name: 'ListJobs',
  versions: [0, 0],
  flexibleFrom: 0,
  request: {
    topic: string(),
    state: int8(),
    /** The limit for each partition. 0: only count the jobs. */
    maxJobs: int32(),
    maxBytes: int32({ default: 1_048_576 }),
    partitions: array(
      struct({
        partition: int32(),
        fromOffset: int64(),
        /** Lists only the job with this id, in any state. */
        id: int64({ tag: 0, default: -1 }),
        /** Asks for the jobs with these dedupe ids. */
        dedupeIds: array(string(), { tag: 1 }),
      }),
    ),
  },
  response: {
    partitions: array(
      struct({
        partition: int32(),
        errorCode: int16(),
        waiting: int64(),
        delayed: int64(),
        running: int64(),
        dead: int64(),
        /**
         * Jobs that were done within the last minute, and in the next field attempts that failed. These two
         * fields and the next two are only set if `maxJobs` is 0.
         */
        donePerMinute: int64(),
        failedPerMinute: int64(),
        /** For how long the oldest waiting job has waited. */
        oldestWaitingMs: int64(),
        /** Whether the queue is paused, so that workers get no jobs. */
        isPaused: bool(),
        jobs: array(
          struct({
            firstOffset: int64(),
            lastOffset: int64(),
            firstId: int64(),
            /** How many times the jobs were begun. */
            attempt: int32(),
            /**
             * When the delay of a delayed job ends, or the lease of a running one, in milliseconds since
             * 1970.
             */
            untilMs: timestamp({ default: wallTime(-1) }),
            worker: string(),
            reason: nullableString(),
            priority: int8({ tag: 0 }),
          }),
        ),
        records: records(),
        /**
         * The state of the job with the `id` in the request. DONE: the job no longer exists. -1: it never
         * existed.
         */
        state: int8({ tag: 0, default: -1 }),
        /**
         * For each of the `dedupeIds`, the id of the first job with it. Later ones are repetitions. -1: there
         * is none any more.
         */
        firstIds: array(int64(), { tag: 1 }),
      }),
    ),
  },
});

/**
 * The leader of a queue's partition logs these changes there, as the value of a control record, which all
 * clients skip. Each entry gives jobs a new state.
 */
export const jobChanges = new VersionedSchema(
  {
    /** The worker that holds the jobs which are now running. */
    worker: string(),
    host: string(),
    leaseMs: int64(),
    jobs: array(
      struct({
        firstOffset: int64(),
        lastOffset: int64(),
        /** One of JobState. */
        state: int8(),
        attempts: int32(),
        untilMs: timestamp({ tag: 0 }),
        /**
         * Why the last attempt failed. Null for a dead letter whose worker has never settled it, and still
         * may.
         */
        reason: nullableString({ tag: 1 }),
        /** The job was copied to this offset. It keeps its id, its priority, and its number of attempts. */
        copyOffset: int64({ tag: 2, default: -1 }),
        id: int64({ tag: 3 }),
        priority: int8({ tag: 4 }),
        maxAttempts: int32({ tag: 5 }),
        /** The new priority of jobs that keep their place. -1: unchanged. */
        newPriority: int8({ tag: 6, default: -1 }),
      }),
    ),
    /** The first jobs with these dedupe ids. Until `untilMs`, other jobs with them are repetitions. */
    ids: array(struct({ id: string(), offset: int64(), untilMs: timestamp() }), { tag: 0 }),
    /** All jobs before this offset have been checked for repetitions. */
    checkedTo: int64({ tag: 1, default: -1 }),
  },
  { versions: [0, 0], flexibleFrom: 0 },
);

/** The key of a control record. Kafka's own control records have low types. */
export const controlKey = new VersionedSchema({ type: int16() }, { versions: [0, 0] });
export const JOB_CHANGES_TYPE = 10_000;
