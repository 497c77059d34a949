import type { MessagePort, Worker } from 'node:worker_threads';
import { reportUnhandled } from '../../engine/common/errors.ts';
import { terminateSafely } from '../../engine/platform/thread-end.ts';
import { NOT_STARTED } from '../core/outcomes.ts';
import type { JobFields, ModuleMessage, ModuleOutcome, ModuleReport, ModuleSetup } from './module-thread.ts';

/** What a thread is currently doing: loading the module, or running a job. */
interface Task {
  resolve(outcome?: ModuleOutcome): void;
  reject(error: unknown): void;
  readonly onReport: ((report: ModuleReport) => void) | undefined;
}

interface ThreadListener {
  /**
   * Called for an uncaught error between jobs. During a load or a job, such an error rejects the current Task instead.
   */
  onIdleCrash(error: unknown): void;
  /** Called when the thread can take no more jobs, because it crashed, exited or is being terminated. */
  onEnded(thread: HandlerThread): void;
}

/**
 * Controls one thread that runs module-thread.ts. The thread first loads the user's module, and then runs one job at a
 * time. An idle thread does not keep the process alive.
 */
export class HandlerThread {
  readonly #worker: Worker;
  readonly #port: MessagePort;
  readonly #listener: ThreadListener;
  /** Resolves when the thread has loaded the module, and rejects if the thread ends before that. */
  readonly loaded: Promise<unknown>;
  #stage: 'starting' | 'loading' | 'loaded' = 'starting';
  #task: Task | undefined;
  readonly #jobInTransit = new Int32Array(new SharedArrayBuffer(4));
  #hasFinishedJob = false;
  /** Set once the thread has crashed, has exited or is being terminated. */
  #end: { readonly reason: unknown } | undefined;
  #termination: Promise<unknown> | undefined;

  /** Throws if the process has reached its limit on threads. */
  constructor(script: string, module: string, listener: ThreadListener) {
    const { MessageChannel, Worker } = process.getBuiltinModule('node:worker_threads');
    this.#listener = listener;
    this.#worker = new Worker(script);
    this.#worker.on('error', (error) => this.#onError(error)).on('exit', (code) => this.#onExit(code));
    // The user's module may use parentPort itself, so the jobs have a channel of their own.
    const { port1, port2 } = new MessageChannel();
    this.#port = port1;
    port1.on('message', (message) => this.#onMessage(message)).unref();
    const setup: ModuleSetup = { module, port: port2, jobInTransit: this.#jobInTransit };
    this.#worker.postMessage(setup, [port2]);
    this.loaded = this.#startTask();
  }

  /** The progress of the thread's startup. While it is 'starting', none of the user's code has run yet. */
  get stage(): 'starting' | 'loading' | 'loaded' {
    return this.#stage;
  }

  get hasEnded(): boolean {
    return this.#end !== undefined;
  }

  throwIfEnded(): void {
    if (this.#end !== undefined) throw this.#end.reason;
  }

  /**
   * Runs a job in the thread. Rejects if the job cannot be copied to the thread, or if the thread ends. Rejects with
   * `NOT_STARTED` if the thread crashed after its previous job, before it could start this job.
   */
  async run(job: JobFields, onReport: (report: ModuleReport) => void): Promise<ModuleOutcome> {
    this.throwIfEnded();
    Atomics.store(this.#jobInTransit, 0, 1);
    this.#port.postMessage([job, Buffer.isBuffer(job.value)]);
    return (await this.#startTask(onReport)) as ModuleOutcome;
  }

  /** Immediately rejects the current load or job with `reason`, and tells the thread to exit. */
  terminate(reason?: unknown): void {
    if (this.hasEnded) return;
    // Record the reason before terminating, because Deno emits 'exit' synchronously inside terminate().
    this.#becomeEnded(reason);
    this.#termination = terminateSafely(() => this.#worker.terminate()).catch(reportUnhandled);
  }

  /** After terminate(), resolves when the thread has exited. A native call can delay that for any length of time. */
  get termination(): Promise<unknown> | undefined {
    return this.#termination;
  }

  #startTask(onReport?: Task['onReport']): Promise<ModuleOutcome | undefined> {
    this.#worker.ref();
    return new Promise((resolve, reject) => {
      this.#task = { resolve, reject, onReport };
    });
  }

  #finishTask(outcome?: ModuleOutcome): void {
    this.#worker.unref();
    this.#task?.resolve(outcome);
    this.#task = undefined;
  }

  #onMessage(message: ModuleMessage): void {
    if (this.hasEnded) return;
    if (message.type === 'loading') this.#stage = 'loading';
    else if (message.type === 'loaded') {
      this.#stage = 'loaded';
      this.#finishTask();
    } else if (message.type === 'outcome') {
      this.#hasFinishedJob = true;
      this.#finishTask(message.outcome);
    } else this.#task?.onReport?.(message);
  }

  #onError(error: unknown): void {
    if (this.hasEnded) return;
    this.#readLastMessages();
    if (this.#task === undefined) this.#listener.onIdleCrash(error);
    else this.#releaseUnstartedJob(error);
    this.terminate(error);
  }

  #onExit(code: number): void {
    if (this.hasEnded) return;
    this.#readLastMessages();
    const error = new Error(`The handler's thread exited with code: ${code}`);
    this.#releaseUnstartedJob(error);
    this.#becomeEnded(error);
  }

  /**
   * If the thread crashed before it started the current job, returns the job to the queue without using up an attempt.
   * A typical cause is an unhandled rejection from the previous job. A thread's first job is never released in this
   * way: if the module crashes after every load, that job would return to the queue forever.
   */
  #releaseUnstartedJob(error: unknown): void {
    if (!this.#hasFinishedJob || Atomics.load(this.#jobInTransit, 0) === 0) return;
    this.#task?.reject(NOT_STARTED);
    this.#task = undefined;
    this.#listener.onIdleCrash(error);
  }

  /**
   * Handles the messages that are still in the port. A thread's 'error' or 'exit' event can arrive before its last
   * messages, which may include the outcome of a successful job.
   */
  #readLastMessages(): void {
    const { receiveMessageOnPort } = process.getBuiltinModule('node:worker_threads');
    for (let last = receiveMessageOnPort(this.#port); last; last = receiveMessageOnPort(this.#port))
      this.#onMessage(last.message);
  }

  #becomeEnded(reason: unknown): void {
    this.#end = { reason };
    this.#task?.reject(reason);
    this.#port.close();
    this.#listener.onEnded(this);
  }
}
