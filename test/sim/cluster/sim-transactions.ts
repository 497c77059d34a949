import type { Broker } from '../../../src/engine/broker/broker.ts';
import { type ErrorCode, errorCode, type TidemarkError } from '../../../src/engine/common/errors.ts';
import { BatchAttribute } from '../../../src/engine/log/batch/record-batch.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import type { NewProducer } from '../../../src/engine/shared/client-messages.ts';
import type { RequestContext } from '../../../src/rpc/broker/context.ts';
import { writeTxnMarkersHandler } from '../../../src/transactions/broker/handlers.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { OLD_DATE_MS } from '../../tools/date.ts';
import { TOPIC } from './observer.ts';
import { type NewBatch, NumberedRecords } from './sim-batches.ts';
import { REQUEST_TIMEOUT_MS, RETRIED, type SimClient } from './sim-client.ts';
import { Line } from './sim-port.ts';

const MAX_BATCHES = 6;
const COMMITTED_PERCENT = 60;
/** Some transactions take long enough to outlast restarts and segments. */
const LONG_PERCENT = 15;
const LONG_MS = [100, 2_000] as const;
/** How often a batch comes once more after its transaction has ended. */
const LATE_PERCENT = 20;
const RETRY_MS = [2, 60] as const;

interface WrittenBatch {
  readonly partition: number;
  readonly ids: readonly string[];
  readonly bytes: Uint8Array;
}

/**
 * Writes one transaction after the other, and acts as their coordinator: it asks the leaders for markers until each partition
 * has one.
 */
export class TransactionalProducer {
  readonly #client: SimClient;
  readonly #records: NumberedRecords;
  /** Maps each partition to the offsets of the present transaction. */
  readonly #written = new Map<number, number[]>();
  readonly #toLeaders: Line;
  readonly #fromLeaders: Line;
  #producer: NewProducer | undefined;
  #state: 'between' | 'within' | 'ended' = 'between';
  #isEnding = false;

  constructor(client: SimClient) {
    this.#client = client;
    this.#records = new NumberedRecords(client);
    const { scheduler, plan } = client.world;
    const line = (name: string): Line => new Line(scheduler, client.dice.fork(), plan.portMs, () => name);
    this.#toLeaders = line(`${client.name} to a leader`);
    this.#fromLeaders = line(`a leader to ${client.name}`);
    client.world.onUp((coordinator) => {
      coordinator.newProducerId().then(
        (producer) => {
          this.#producer ??= producer;
        },
        () => undefined,
      );
    });
    void this.#run();
  }

  /** Ends the transaction that is under way, and begins no other. */
  end(): void {
    this.#isEnding = true;
  }

  get pending(): number {
    return this.#state === 'within' ? 1 : 0;
  }

  /** It only has one request under way. */
  burst(): void {}

  async #run(): Promise<void> {
    const { strand, dice, world } = this.#client;
    for (let epoch = 0; ; epoch++) {
      await pause(strand.clock, dice.between(0, 3 * world.plan.sendEveryMs));
      if (this.#isEnding) break;
      if (this.#producer === undefined) continue;
      this.#state = 'within';
      await this.#transaction(this.#producer.producerId, epoch);
      this.#state = 'between';
    }
    this.#state = 'ended';
  }

  async #transaction(producerId: number, epoch: number): Promise<void> {
    const { dice, strand } = this.#client;
    const sequences = new Map<number, number>();
    this.#written.clear();
    let last: WrittenBatch | undefined;
    for (let n = 1 + dice.below(MAX_BATCHES); n > 0; n--) {
      const batch = this.#records.next();
      const sequence = sequences.get(batch.partition) ?? 0;
      sequences.set(batch.partition, sequence + batch.ids.length);
      last = encoded(batch, producerId, epoch, sequence);
      while ((await this.#produce(last)) !== 'NONE') await this.#later();
      if (dice.percent(LONG_PERCENT)) await pause(strand.clock, dice.between(...LONG_MS));
    }
    const isCommit = dice.percent(COMMITTED_PERCENT);
    await Promise.all(
      [...sequences.keys()].map((partition) => this.#end(partition, producerId, epoch, isCommit)),
    );
    if (last !== undefined && dice.percent(LATE_PERCENT)) await this.#sendLate(last);
  }

  async #sendLate(batch: WrittenBatch): Promise<void> {
    for (;;) {
      const error = await this.#produce(batch);
      if (error === 'INVALID_PRODUCER_EPOCH') return;
      if (error === 'NONE') {
        this.#client.world.violate(
          'A batch that comes after the end of its transaction is rejected',
          `${batch.ids.join(' ')} of partition ${batch.partition} was written again`,
        );
        return;
      }
      await this.#later();
    }
  }

  /** Has the marker written to a partition. */
  async #end(partition: number, producerId: number, epoch: number, isCommit: boolean): Promise<void> {
    const { world, name } = this.#client;
    let id = -1;
    for (;;) {
      // Once the response is here, this client may have lost the coordinator, and with it the partitions.
      id = this.#client.partitions()[partition]?.id ?? id;
      const error = await this.#mark(partition, producerId, epoch + 1, isCommit);
      if (world.scheduler.isTraced && error !== 'NONE')
        world.scheduler.note(`${name}: the marker for partition ${partition}: ${error}`);
      if (error === 'NONE') break;
      if (!RETRIED.has(error)) world.violate('A marker gets only retriable errors', error);
      await this.#later();
    }
    const offsets = this.#written.get(partition) ?? [];
    for (const observer of world.observers) observer.transactionEnded?.(id, offsets, isCommit);
  }

  #later(): Promise<void> {
    const { strand, dice } = this.#client;
    return pause(strand.clock, dice.between(...RETRY_MS));
  }

  #produce({ partition, ids, bytes }: WrittenBatch): Promise<ErrorCode> {
    const { world, name } = this.#client;
    const info = this.#client.partitions()[partition];
    const link = info === undefined ? undefined : this.#client.link(info.leader);
    if (info === undefined || link === undefined) return Promise.resolve('LEADER_NOT_AVAILABLE');
    const { id: partitionId, epoch } = info;
    return new Promise((resolve) => {
      link.produce({
        partitionId,
        epoch,
        acks: -1,
        bytes,
        timeoutMs: REQUEST_TIMEOUT_MS,
        sent: () => undefined,
        settle: (baseOffset) => {
          world.scheduler.mix(baseOffset + 17);
          const told = { partition: partitionId, baseOffset, ids, acks: -1, epoch } as const;
          for (const observer of world.observers) observer.acknowledged?.(told);
          const offsets = ids.map((_, n) => baseOffset + n);
          this.#written.set(partition, [...(this.#written.get(partition) ?? []), ...offsets]);
          resolve('NONE');
        },
        fail: ({ code, message }: TidemarkError) => {
          world.scheduler.mix(code.length + 19);
          if (world.scheduler.isTraced) world.scheduler.note(`${name}: ${ids.join(' ')}: ${code}`);
          if (!RETRIED.has(code) && code !== 'INVALID_PRODUCER_EPOCH')
            world.violate('A transactional producer gets only retriable errors', `${code}: ${message}`);
          resolve(code);
        },
      });
    });
  }

  #mark(partition: number, producerId: number, producerEpoch: number, isCommit: boolean): Promise<ErrorCode> {
    const { strand, world } = this.#client;
    const thread = world.threads.get(this.#client.partitions()[partition]?.leader ?? -1);
    if (thread === undefined) return Promise.resolve('LEADER_NOT_AVAILABLE');
    const { main } = world;
    const topics = [{ name: TOPIC, partitionIndexes: [partition] }];
    const marker = { producerId, producerEpoch, transactionResult: isCommit, topics };
    const markers = [{ ...marker, coordinatorEpoch: 0, transactionVersion: 2 }];
    return new Promise((resolve) => {
      strand.clock.schedule(REQUEST_TIMEOUT_MS, () => resolve('REQUEST_TIMED_OUT'));
      const respond = (response: unknown): void => {
        const [result] = (response as MarkersResponse).markers;
        const [{ errorCode: number }] = result.topics[0].partitions;
        this.#fromLeaders.send('a response', () => {
          // Drop the response if the process has ended, as a real transaction coordinator would have ended with it.
          if (world.main === main) strand.run(() => resolve(errorCode(number)));
        });
      };
      const serve = (broker: Broker | undefined): void => {
        const context = { broker, nowMs: () => 0 } as unknown as RequestContext;
        if (broker !== undefined)
          writeTxnMarkersHandler(() => undefined).handle(context, { markers }, respond);
      };
      this.#toLeaders.send('a marker', () => thread.strand.run(() => serve(thread.broker)));
    });
  }
}

interface MarkersResponse {
  readonly markers: readonly {
    readonly topics: readonly { readonly partitions: readonly { readonly errorCode: number }[] }[];
  }[];
}

function encoded(
  { partition, ids, values }: NewBatch,
  producerId: number,
  epoch: number,
  sequence: number,
): WrittenBatch {
  const records = values.map((value) => ({ value, timestamp: OLD_DATE_MS }));
  const attributes = BatchAttribute.TRANSACTIONAL;
  const bytes = encodeBatch(records, { producer: [producerId, epoch, sequence], attributes });
  return { partition, ids, bytes };
}
