// Small differences in the backend on BullMQ, which the differential test must find.
import type { PlantedFault } from '../../sim/planted-faults.ts';

export const plantedFaults: readonly PlantedFault[] = [
  {
    name: 'a retry keeps the used attempts',
    module: 'queue/backends/bullmq/backend',
    find: 'resetAttemptsMade: true',
    replace: 'resetAttemptsMade: false',
  },
  {
    name: 'a change by filter ignores the key',
    module: 'queue/backends/bullmq/backend',
    find: '(key ?? keyOf(job)) !== keyOf(job)',
    replace: 'false',
  },
  {
    name: 'a job gets one attempt too many',
    module: 'queue/backends/bullmq/consumer',
    find: 'attempt >= options.attempts',
    replace: 'attempt > options.attempts',
  },
  {
    name: 'in Redis, a signal does not resume its job',
    module: 'queue/backends/bullmq/scripts',
    find: "call('SCARD', key .. ':dependencies') == 0",
    replace: 'false',
  },
  {
    name: 'in PostgreSQL, a page starts again at the first job of its state',
    module: 'queue/backends/bullmq/indexes',
    find: "score === '' ? [] : score.split('/')",
    replace: '[]',
  },
];
