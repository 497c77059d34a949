// The gauges that are reported in two places: by a cluster for all its queues, and by a Queue object for itself.
import type { Metric } from '../../engine/common/observers.ts';

export const QUEUE_JOBS: Metric = {
  name: 'tidemark_queue_jobs',
  type: 'gauge',
  labels: ['queue', 'state'],
  help: 'Jobs of a queue, by state. Finished jobs count while they are kept.',
  aggregator: 'max',
};

export const QUEUE_OLDEST_WAITING: Metric = {
  name: 'tidemark_queue_oldest_waiting_seconds',
  type: 'gauge',
  labels: ['queue'],
  help: 'For how long the oldest waiting job has waited.',
  aggregator: 'max',
};
