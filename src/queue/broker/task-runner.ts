import type { TidemarkError } from '../../engine/common/errors.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import type { Task } from '../core/task.ts';
import type { QueueLog } from './queue-log.ts';

/** How long queues may occupy their broker's thread at a time. A task can overrun this until its next yield. */
const SLICE_MS = 5;

/** A time slice, as a function that returns true once the time is used up. */
export type Slice = () => boolean;

export function startSlice(clock: Pick<Clock, 'nowMs'>): Slice {
  const endMs = clock.nowMs() + SLICE_MS;
  return () => clock.nowMs() >= endMs;
}

export interface QueuedTask {
  readonly task: Task;
  /** Called if the queue closes before the task has started. */
  readonly reject: (error: TidemarkError) => void;
}

/**
 * Runs the tasks of one queue in order. If the time slice ends during a task, that task continues in the next slice,
 * and later tasks wait for it.
 */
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

  /**
   * Runs tasks until the time slice is over, but at least up to the first yield. Tasks that are added during this call
   * wait for the next call.
   */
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
        // Append the open batch now. Otherwise a producer could take its offset before the next slice.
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
