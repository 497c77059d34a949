import type { TidemarkError } from '../../engine/common/errors.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import type { Task } from '../core/task.ts';
import type { QueueLog } from './queue-log.ts';

/** How long queues may hold their broker's thread at a time. The item under way is finished first. */
const SLICE_MS = 5;

/** Tells whether the time of a slice is used up. */
export type Slice = () => boolean;

export function startSlice(clock: Pick<Clock, 'nowMs'>): Slice {
  const endMs = clock.nowMs() + SLICE_MS;
  return () => clock.nowMs() >= endMs;
}

export interface QueuedTask {
  readonly task: Task;
  /** Called instead if the queue closes before the task has started. */
  readonly reject: (error: TidemarkError) => void;
}

/** Runs the tasks of one queue in order. A task that outlasts its slice goes on in the next, and the others wait. */
export class TaskRunner {
  readonly #log: QueueLog;
  readonly #waiting: QueuedTask[] = [];
  #current: Task | undefined;
  /** True unless the last call of `run` has finished all its tasks. */
  isBusy = true;

  constructor(log: QueueLog, first: Task) {
    this.#log = log;
    this.#current = first;
  }

  add(queued: QueuedTask): void {
    this.#waiting.push(queued);
  }

  get hasWork(): boolean {
    return this.#current !== undefined || this.#waiting.length > 0;
  }

  /** Makes some progress even if the slice is over. Tasks that are added meanwhile wait for the next call. */
  run(isOver: Slice): void {
    this.isBusy = true;
    for (let left = this.#waiting.length; this.#current !== undefined || left > 0; ) {
      if (this.#current === undefined) {
        this.#current = this.#waiting.shift()?.task;
        left--;
      }
      if (this.#current?.next().done === false) this.#log.split();
      else this.#current = undefined;
      if ((this.#current !== undefined || left > 0) && isOver()) {
        // A producer may append before the next slice, and would take the offset of an open batch.
        this.#log.append();
        return;
      }
    }
    this.isBusy = false;
  }

  close(error: TidemarkError): void {
    this.#current = undefined;
    for (const { reject } of this.#waiting.splice(0)) reject(error);
  }
}
