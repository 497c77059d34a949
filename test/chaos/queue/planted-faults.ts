// Small faults in the queue, which its model test must find. Each name starts with the promise that it breaks.
import type { PlantedFault } from '../../sim/planted-faults.ts';

export const plantedFaults: readonly PlantedFault[] = [
  {
    name: '1 a replay forgets delayed jobs',
    module: 'queue/broker/queue-log',
    find: 'job.state = state;',
    replace: "job.state = state; if (state === 'delayed') this.jobs.delete(job);",
  },
  {
    name: '2 a cancelled job still gets the outcome of its handler',
    module: 'queue/core/state-machine',
    find: "this.workers.interrupt(job);\n        this.#finish(job, 'cancelled');",
    replace: "this.#finish(job, 'cancelled');",
  },
  {
    name: '3 a pause does not stop workers',
    module: 'queue/core/state-machine',
    find: 'this.#isPaused = isPaused;',
    replace: '',
  },
  {
    name: '3 priority is ignored within a key',
    module: 'queue/core/scheduler',
    find: 'other.options.priority - one.options.priority || ',
    replace: '',
  },
  {
    name: '4 a stall costs an attempt',
    module: 'queue/core/state-machine',
    find: 'const stalls = ++job.ensureHistory().stalls;',
    replace: 'const stalls = ++job.ensureHistory().stalls; job.ensureHistory().failures++;',
  },
  {
    name: '4 a takeover expires all leases',
    module: 'queue/broker/partition-queue',
    find: '(client) => this.#loop.isStale(client)',
    replace: '() => true',
  },
  {
    name: '5 a timeout frees the key',
    module: 'queue/backends/tidemark/consumer',
    find: 'lease.isRunning && pending.onStored === undefined',
    replace: 'false',
  },
  {
    name: '5 a retry loses its place in its key',
    module: 'queue/core/state-machine',
    find: '!isFinished(state) && this.#scheduler.keepsPlace(job)',
    replace: 'false',
  },
  {
    name: '6 an id is free as soon as its job has finished',
    module: 'queue/core/state-machine',
    find: 'timeMs + options.uniqueForMs',
    replace: 'timeMs',
  },
  {
    name: '7 a takeover restarts the rate limit',
    module: 'queue/core/state-machine',
    find: "kind === 'start'",
    replace: 'false',
  },
  {
    name: '7 a takeover forgets the schedules',
    module: 'queue/core/state-machine',
    find: "kind === 'schedule'",
    replace: 'false',
  },
  {
    name: '8 a key keeps its turn',
    module: 'queue/core/scheduler',
    find: 'this.#takesTurns ? lane.turn : job.sequence',
    replace: 'job.sequence',
  },
  {
    name: '9 a replay forgets progress',
    module: 'queue/broker/queue-log',
    find: 'else if (part)',
    replace: "else if (part && part !== 'progress')",
  },
  {
    name: '9 retention keeps one job too many',
    module: 'queue/core/state-machine',
    find: 'size > count',
    replace: 'size > count + 1',
  },
  {
    name: '9 a dead letter that is delivered twice is added twice',
    module: 'queue/core/dead-letters',
    // A takeover seldom falls between a delivery and its confirmation, so the letter also stays in the log.
    find: 'this.#journal.put(LETTER + number, undefined);',
    replace: "this.#update('dead', { series: this.#jobs.wallMs });",
  },
  {
    name: '9 a takeover forgets the dead letters that are held',
    module: 'queue/core/dead-letters',
    find: 'name.startsWith(LETTER)',
    replace: 'false',
  },
  {
    name: '10 the checksum of a value is not checked',
    module: 'queue/protocol/entries',
    find: '(crc32c(content) | 0) === this.contentCrc',
    replace: 'true',
  },
  {
    name: '11 a worker does not read the results of its steps',
    module: 'queue/client/steps',
    find: 'finished === undefined && isDue',
    replace: 'isDue',
  },
  {
    name: '11 a replay forgets steps',
    module: 'queue/broker/queue-log',
    find: 'else if (part)',
    replace: "else if (part && !part.startsWith('step '))",
  },
  {
    name: '11 a step is skipped after a failure',
    module: 'queue/client/steps',
    find: 'await (span === undefined ? call() : span.run(call))',
    replace: 'this.#failures.size > 0 ? null : await call()',
  },
  {
    name: '11 the first failure of a step is final',
    module: 'queue/client/steps',
    find: 'attempts >= maxAttempts',
    replace: 'true',
  },
  {
    name: '11 a replay settles steps in the order of their calls',
    module: 'queue/client/steps',
    find: 'step, stored.endPosition ?? 0',
    replace: 'step, stored.position',
  },
  {
    name: '11 a signal during a run does not resume its job',
    module: 'queue/core/state-machine',
    find: '(job.history?.entries?.events ?? 0) > events',
    replace: 'false',
  },
  {
    name: '11 a signal to a running job is dropped',
    module: 'queue/core/state-machine',
    find: 'throw tooManySignals(id);',
    replace: "throw tooManySignals(id); if (job.state === 'running') return true;",
  },
  {
    name: '11 a timer fires at once',
    module: 'queue/core/state-machine',
    find: 'timer?.delayMs ?? MAX_JOB_DELAY_MS',
    replace: 'timer ? 0 : MAX_JOB_DELAY_MS',
  },
  {
    name: '11 a call that is delivered twice adds its child again',
    module: 'queue/core/children',
    find: 'if (isAdded)\n                jobs.send(sent, sent.body);',
    replace: "if (sent) jobs.send({ ...sent, ifExists: 'replace' }, sent.body);",
  },
  {
    name: '11 a takeover forgets the pending calls',
    module: 'queue/core/children',
    find: "kind === 'call'",
    replace: 'false',
  },
  {
    name: '11 a cancellation does not reach the children',
    module: 'queue/core/children',
    find: "jobs.change('cancel', child);",
    replace: ';',
  },
];
