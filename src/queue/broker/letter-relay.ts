import { TidemarkError } from '../../engine/common/errors.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { DeadLetters } from '../core/dead-letters.ts';
import { atomically } from '../core/task.ts';
import { CHECK_MS, findQueue, MISSING_MS, RETRY_MS, type RelaySource, sendCommand } from './relay.ts';

/** Delivers a queue's dead letters to the leader of its `deadLetter` queue, with one request in flight. */
export class LetterRelay {
  readonly #source: RelaySource;
  #isRunning = false;

  constructor(source: RelaySource) {
    this.#source = source;
  }

  /** Call this whenever the queue has letters. */
  wake(letters: DeadLetters): void {
    if (!this.#isRunning) void this.#run(letters);
  }

  async #run(letters: DeadLetters): Promise<void> {
    const { broker, topic, run, isOpen } = this.#source;
    let foundMs = broker.clock.nowMs();
    this.#isRunning = true;
    while (isOpen() && letters.destination !== undefined) {
      const to = letters.destination;
      const partition = await findQueue(broker, { queue: to });
      if (partition !== 'missing') foundMs = broker.clock.nowMs();
      if (broker.clock.nowMs() - foundMs > MISSING_MS) {
        const message = `The queue '${topic}' holds ${letters.size} dead letters, because there is no queue '${to}'. Open that queue, or set deadLetter to another.`;
        broker.warn(`dead letters ${topic}`, message);
        await run(() => atomically(() => letters.onMissing(to)));
        await pause(broker.clock, CHECK_MS);
      } else if (typeof partition !== 'object' || !(await this.#deliver(letters, to, partition.leader)))
        await pause(broker.clock, RETRY_MS);
    }
    this.#isRunning = false;
  }

  /** Resolves to whether some letters have arrived. */
  async #deliver(letters: DeadLetters, to: string, leader: number): Promise<boolean> {
    const { broker, topic: from, run, sync } = this.#source;
    const taken = await run(() => letters.take(to));
    // If a power failure undid a job's failure after its letter has left, the job could fail again and send a second.
    if (taken instanceof TidemarkError || taken.letters.length === 0 || (await sync()) !== undefined)
      return false;
    if (!(await sendCommand(broker, leader, to, { type: 'deliverLetters', from, ...taken }))) return false;
    return !((await run(() => letters.confirm(taken))) instanceof TidemarkError);
  }
}
