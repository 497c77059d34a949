// The handlers for queue workers. Clients in this process and in others use the same requests.

import { errorNumber } from '../../engine/common/errors.ts';
import { MAX_JOB_DELAY_MS, MAX_JOB_PRIORITY } from '../../engine/common/limits.ts';
import { handler, type RequestHandler } from '../../rpc/broker/context.ts';
import type { JobState } from '../core/job-spans.ts';
import type { Settlement } from '../core/settlement.ts';
import { JobOutcome, JobState as JobStates, listJobs, receiveJobs, settleJobs } from '../protocol/queues.ts';
import type { QueueCoordinator } from './queue-coordinator.ts';
import type { FoundJob, JobListing, JobRange, PartitionJobs } from './queue-host.ts';

const OUTCOMES = Object.entries(JobOutcome).map(([name]) => name.toLowerCase()) as Settlement['outcome'][];
const STATES = Object.entries(JobStates).map(([name]) => name.toLowerCase()) as (JobState | 'done')[];
/** Limits the size of responses: a reason is stored with its job, and one response may list many jobs. */
const MAX_REASON_LENGTH = 1_000;

export function queueHandlers(queues: QueueCoordinator): RequestHandler[] {
  return [receiveJobsHandler(queues), settleJobsHandler(queues), listJobsHandler(queues)];
}

/** Hands out jobs to a worker. Responds once their assignment is committed. */
const receiveJobsHandler = (queues: QueueCoordinator) =>
  handler(receiveJobs, (context, request, respond) => {
    const { worker, leaseMs, limitJobs: jobs, limitPerMs: perMs, ...rest } = request;
    const holder = { worker, host: context.client.clientHost, leaseMs };
    if (worker !== '' && rest.maxJobs === 0) {
      queues.endWaits(worker);
      respond({});
      return;
    }
    if (worker === '' || leaseMs < 1 || rest.maxJobs < 0) {
      const errorCode = errorNumber('INVALID_ARGUMENT');
      respond({ partitions: rest.partitions.map((partition) => ({ partition, errorCode })) });
      return;
    }
    const limit = jobs > 0 ? { jobs, perMs } : undefined;
    queues.receive({ ...rest, holder, limit }, context.client.waits, (partitions) =>
      respond({ partitions: partitions.map(jobsOf) }),
    );
  });

/** Stores the outcomes of jobs. Responds once all of them are committed. */
const settleJobsHandler = (queues: QueueCoordinator) =>
  handler(settleJobs, (_context, { topic, worker, partitions }, respond) => {
    const results = partitions.map(({ partition }) => ({
      partition,
      errorCode: 0,
      jobErrorCodes: [] as number[],
    }));
    let pending = partitions.length;
    if (pending === 0) respond({});
    for (const [index, { partition, jobs }] of partitions.entries()) {
      const settlements = jobs.map(
        ({
          firstOffset: from,
          lastOffset,
          attempt: attempts,
          outcome,
          delayMs,
          reason,
          priority,
        }): Settlement => ({
          from,
          to: lastOffset + 1,
          attempts,
          outcome: OUTCOMES[outcome],
          delayMs: Math.min(Math.max(-1, delayMs), MAX_JOB_DELAY_MS),
          reason: reason?.slice(0, MAX_REASON_LENGTH),
          priority: priority < 0 ? undefined : Math.min(priority, MAX_JOB_PRIORITY),
        }),
      );
      queues.settle(topic, partition, worker, settlements, (error, errors) => {
        results[index] = { partition, errorCode: errorNumber(error), jobErrorCodes: errors.map(errorNumber) };
        if (--pending === 0) respond({ partitions: results });
      });
    }
  });

const listJobsHandler = (queues: QueueCoordinator) =>
  handler(listJobs, (_context, request, respond) => {
    const { topic, state, partitions, ...bounds } = request;
    const listings: (JobListing | FoundJob)[] = [];
    if (partitions.length === 0) respond({});
    const listed = (listing: JobListing | FoundJob): void => {
      listings.push(listing);
      if (listings.length < partitions.length) return;
      respond({
        partitions: listings.map((each) => ({
          ...jobsOf(each),
          ...each.counts,
          ...each.activity,
          jobs: each.jobs.map((range) => ({ ...rangeOf(range), ...range, reason: range.reason ?? null })),
          firstIds: each.firstIds ?? [],
          state: 'state' in each && each.state !== undefined ? STATES.indexOf(each.state) : -1,
        })),
      });
    };
    for (const { partition, id, ...from } of partitions) {
      if (id >= 0) queues.find(topic, partition, id, listed);
      else queues.list(topic, partition, STATES[state] as JobState, { ...bounds, ...from }, listed);
    }
  });

function jobsOf({ partition, error, jobs, records }: PartitionJobs) {
  return {
    partition,
    errorCode: errorNumber(error),
    jobs: jobs.map(rangeOf),
    records: Buffer.concat(records),
  };
}

function rangeOf({ from, to, firstId, attempts }: JobRange) {
  return { firstOffset: from, lastOffset: to - 1, firstId, attempt: attempts };
}
