// An application that keeps to the documentation, and to nothing more. It leaves calls unawaited, throws while they are
// pending, and closes its producers and consumers at any moment.
import type { RequestLink } from '../../../src/engine/client/link.ts';
import type { ProducerOptions } from '../../../src/engine/client/producer-options.ts';
import type { Session } from '../../../src/engine/client/session.ts';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import { Consumer } from '../../../src/groups/client/consumer.ts';
import type { ConsumedRecord, Transaction } from '../../../src/index.ts';
import { Producer } from '../../../src/transactions/client/producer.ts';
import type { Dice } from '../dice.ts';

export const INPUT = 'in';
export const OUTPUT = 'out';
const TRANSACTION_TIMEOUT_MS = 2_000;
const SESSION_TIMEOUT_MS = 2_000;
/** The mean time after which a producer or a consumer is closed. */
const LIFETIME_MS = 1_500;

/** What the application has heard of a transaction. */
export type Outcome = 'committed' | 'aborted' | 'unknown';

class Thrown extends Error {}

interface Owned<T> {
  readonly client: T;
  close(): Promise<void>;
}

/** Each output record has the value `GROUP INPUT TRANSACTION`. Without an input, that part is '-'. */
export class Application {
  readonly outcomes = new Map<string, Outcome>();
  closed = 0;
  /** Once this is false, the application neither throws nor closes anything before its end. */
  isCareless = true;
  readonly #session: Session;
  readonly #dice: Dice;
  readonly #violate: (invariant: string, detail: string) => void;
  readonly #open = new Set<Owned<unknown>>();
  readonly #tasks: Promise<void>[] = [];
  #isEnding = false;

  constructor(session: Session, dice: Dice, violate: (invariant: string, detail: string) => void) {
    this.#session = session;
    this.#dice = dice;
    this.#violate = violate;
  }

  /** Copies the input in a loop with transactions of its own. */
  startLoop(group: string, transactionalId: string | undefined): void {
    const options = { transactionalId, transactionTimeoutMs: TRANSACTION_TIMEOUT_MS };
    let producer = this.#producer(options);
    this.#repeat(async () => {
      await this.#sleep(this.#dice.waitMs(LIFETIME_MS));
      if (!this.isCareless) return;
      await producer.close();
      if (!this.#isEnding) producer = this.#producer(options);
    });
    this.#repeat(async () => {
      const consumer = this.#consumer(group);
      for await (const { records } of consumer.client.batches()) {
        const { client } = producer;
        if (await this.#transact(client, (tx, name) => this.#copy(tx, group, name, consumer.client, records)))
          continue;
        // The failure is reported in the producer's next transaction, before the loop ends.
        await this.#transact(client, async (tx, name) => {
          await tx.send(OUTPUT, { value: `${group} - ${name}` });
          await this.#sleep(this.#dice.below(20));
        });
        break;
      }
      await consumer.close();
    });
  }

  /** Copies the input with `exactlyOnce`. */
  startRun(group: string): void {
    this.#repeat(async () => {
      const consumer = this.#consumer(group);
      const running = consumer.client.run(
        async ({ value }, output) => {
          output.send(OUTPUT, { value: `${group} ${value} -` });
          if (this.#carelessly(20)) await this.#sleep(this.#dice.below(50));
          if (this.#carelessly(5)) throw new Thrown();
        },
        { exactlyOnce: true, concurrency: this.#dice.pick([1, 8]), attempts: 1 + this.#dice.below(2) },
      );
      await running.catch((error) => error instanceof Thrown || Promise.reject(error));
      await consumer.close();
    });
  }

  async end(): Promise<void> {
    this.#isEnding = true;
    await Promise.all([...Array.from(this.#open, (each) => each.close()), ...this.#tasks]);
  }

  async #copy(
    tx: Transaction,
    group: string,
    name: string,
    consumer: Consumer,
    records: readonly ConsumedRecord<Buffer | null>[],
  ): Promise<void> {
    const dice = this.#dice;
    const commit = (): void => {
      for (const each of dice.percent(50) ? [records] : records.map((record) => [record]))
        void tx.commitOffsets(consumer, each);
    };
    const isOffsetsFirst = dice.percent(50);
    if (isOffsetsFirst) commit();
    if (this.#carelessly(5)) throw new Thrown();
    const copies = records.map(async ({ value }) => {
      if (dice.percent(50)) await this.#sleep(dice.below(30));
      if (this.#carelessly(3)) throw new Thrown();
      const sent = tx.send(OUTPUT, { value: `${group} ${value} ${name}` });
      if (dice.percent(30)) await sent;
    });
    await Promise.all(copies);
    if (this.#carelessly(1)) await this.#sleep(dice.below(2 * TRANSACTION_TIMEOUT_MS));
    if (!isOffsetsFirst) commit();
    if (this.#carelessly(30)) await this.#sleep(dice.fraction());
    if (this.#carelessly(10)) throw new Thrown();
  }

  /** Resolves to whether the transaction is known to be committed. */
  async #transact(
    producer: Producer,
    work: (tx: Transaction, name: string) => Promise<void>,
  ): Promise<boolean> {
    const name = `${this.outcomes.size}`;
    this.outcomes.set(name, 'unknown');
    try {
      await producer.transaction((tx) => work(tx, name));
      this.outcomes.set(name, 'committed');
      return true;
    } catch (error) {
      if (!(error instanceof Thrown || error instanceof TidemarkError)) throw error;
      const code = error instanceof TidemarkError ? error.code : undefined;
      // A successor starts only after its predecessor has closed.
      if (code === 'PRODUCER_FENCED') this.#violate('The newest producer is not fenced', error.message);
      if (code !== 'REQUEST_TIMED_OUT') this.outcomes.set(name, 'aborted');
      return false;
    }
  }

  #producer(options: ProducerOptions): Owned<Producer> {
    return this.#own(
      'producer',
      (session) => new Producer(session, options),
      async (producer) => {
        await producer.close();
        if (options.transactionalId !== undefined) return;
        // The producer stays usable while consumers drain. A later close() waits for its end.
        while (this.#session.draining.isActive) await this.#sleep(1);
        await producer.close();
      },
    );
  }

  #consumer(group: string): Owned<Consumer> {
    const options = { group, topics: INPUT, sessionTimeoutMs: SESSION_TIMEOUT_MS, maxBytes: 400 };
    const consumer = this.#own(
      'consumer',
      (session) => new Consumer(session, options, () => undefined).on('warning', () => undefined),
      (client) => client.closeFully({ timeoutMs: this.#dice.pick([0, 100, 5_000]) }),
    );
    void this.#sleep(this.#dice.waitMs(LIFETIME_MS)).then(() =>
      this.isCareless ? consumer.close() : undefined,
    );
    return consumer;
  }

  /** Creates a client that must send nothing once its close() has resolved. */
  #own<T>(kind: string, create: (session: Session) => T, close: (client: T) => Promise<void>): Owned<T> {
    let isClosed = false;
    const client = create(
      watchSends(this.#session, (request) => {
        if (isClosed) this.#violate('A closed client sends nothing', `a ${kind} has sent ${request}`);
      }),
    );
    const owned = {
      client,
      close: async (): Promise<void> => {
        await close(client);
        isClosed = true;
        if (this.#open.delete(owned)) this.closed++;
      },
    };
    this.#open.add(owned);
    return owned;
  }

  #repeat(step: () => Promise<void>): void {
    const repeat = async (): Promise<void> => {
      while (!this.#isEnding) {
        await step();
        await this.#sleep(10);
      }
    };
    this.#tasks.push(repeat());
  }

  #carelessly(percent: number): boolean {
    return this.isCareless && this.#dice.percent(percent);
  }

  #sleep(milliseconds: number): Promise<void> {
    return pause(this.#session.clock, milliseconds);
  }
}

const SENDING_METHODS: readonly PropertyKey[] = ['produce', 'fetch', 'offsetForTime', 'request'];

/** Returns a view of the session that reports each request to a broker. */
export function watchSends(session: Session, onSend: (request: string) => void): Session {
  const watchLink = <T extends RequestLink>(link: T): T =>
    intercept(link, (method, args, call) => {
      if (SENDING_METHODS.includes(method))
        onSend(`${String(method)} ${(args[0] as { key?: number }).key ?? ''}`);
      return call();
    });
  return intercept(session, (method, _args, call) => {
    const result = call();
    if (method === 'coordinatorOf') return (result as Promise<RequestLink>).then(watchLink);
    const isLink = (method === 'link' || method === 'requireLink') && result !== undefined;
    return isLink ? watchLink(result as RequestLink) : result;
  });
}

export function intercept<T extends object>(
  target: T,
  onCall: (method: PropertyKey, args: unknown[], call: () => unknown) => unknown,
): T {
  return new Proxy(target, {
    get(_, name) {
      const value = Reflect.get(target, name);
      if (typeof value !== 'function') return value;
      return (...args: unknown[]) => onCall(name, args, () => value.apply(target, args));
    },
  });
}
