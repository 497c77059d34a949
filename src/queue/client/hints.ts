// Makes the names of BullMQ and of earlier versions throw an error that says what to use instead.

import { TidemarkError } from '../../engine/common/errors.ts';

type Hints = Readonly<Record<string, string>>;

export const QUEUE_CALL_HINTS: Hints = {
  add: 'send(value, { name })',
  addBulk: 'sendBatch([{ value, name }])',
  getJob: 'get(id)',
  getJobCounts: 'stats()',
  deadLetters: "list({ state: 'failed' }), retry() and remove()",
  find: 'get(id)',
  peek: 'list({ state })',
  purge: 'remove({})',
  receive: 'process() or processBatch()',
  request: 'result(await send(value))',
};

export const JOB_CALL_HINTS: Hints = {
  updateProgress: 'job.progress(value)',
  ack: 'return, which completes the job',
  retry: 'throw, which costs an attempt, or return job.postpone(ms)',
  reject: 'throw new UnrecoverableError(message)',
  extend: 'the option timeoutMs for long jobs: leases are renewed automatically',
};

/** The properties are not enumerable, so logs and spreads do not see them. */
export function addCallHints(target: object, owner: string, hints: Hints): void {
  for (const [name, hint] of Object.entries(hints)) {
    const fail = (): never => {
      throw new TidemarkError('UNSUPPORTED', `There is no ${owner}.${name}. Use ${hint}.`);
    };
    const value = Object.assign(fail, name === 'deadLetters' && { list: fail, resend: fail, drop: fail });
    Object.defineProperty(target, name, { value, writable: true, configurable: true });
  }
}

export function addJobHints<Target extends object>(job: Target): Target {
  addCallHints(job, 'job', JOB_CALL_HINTS);
  return Object.defineProperty(job, 'data', {
    configurable: true,
    get: () => {
      throw new TidemarkError('UNSUPPORTED', 'There is no job.data. Use job.value.');
    },
  });
}
