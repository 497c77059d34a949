import type { ErrorCode, TidemarkError } from '../../../src/engine/common/errors.ts';
import type { NewProducer } from '../../../src/engine/shared/client-messages.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { NumberedRecords } from './sim-batches.ts';
import { REQUEST_TIMEOUT_MS, type SimClient } from './sim-client.ts';
import { RETRIED } from './sim-producer.ts';

const MAX_IN_FLIGHT = 5;
const MAX_WAITING = 10;
const RETRY_MS = [2, 60] as const;
/** Errors of batches whose predecessor has failed. Both are sent again in order. */
const PREDECESSOR_FAILED: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'OUT_OF_ORDER_SEQUENCE_NUMBER',
  'UNKNOWN_PRODUCER_ID',
]);

interface Numbered {
  readonly ids: readonly string[];
  readonly bytes: Uint8Array;
}

/** The batches for one partition, in order. */
interface Lane {
  readonly partition: number;
  readonly batches: Numbered[];
  sequence: number;
  /** How many requests have no response yet. */
  pending: number;
  /** How many of `batches` were sent since the last failure. */
  sent: number;
  /** After a failure nothing is sent until all requests have a response. */
  isBroken: boolean;
}

/** Sends batches with sequence numbers, several at a time, and repeats failed ones in order. */
export class IdempotentProducer {
  readonly #client: SimClient;
  readonly #records: NumberedRecords;
  readonly #lanes: Lane[];
  readonly #stop: () => void;
  #producer: NewProducer | undefined;
  #isLater = false;
  #isEnded = false;

  constructor(client: SimClient) {
    this.#client = client;
    this.#records = new NumberedRecords(client);
    const { plan } = client.world;
    this.#lanes = Array.from({ length: plan.partitions }, (_, partition) => ({
      partition,
      batches: [],
      sequence: 0,
      pending: 0,
      sent: 0,
      isBroken: false,
    }));
    client.world.onUp((coordinator) => {
      coordinator.newProducerId().then(
        (producer) => {
          this.#producer ??= producer;
        },
        () => undefined,
      );
    });
    this.#stop = client.strand.clock.every(plan.sendEveryMs, () => this.#write());
  }

  end(): void {
    this.#isEnded = true;
    this.#stop();
  }

  get pending(): number {
    return this.#lanes.reduce((sum, { batches }) => sum + batches.length, 0);
  }

  /** Sends several batches at once, while another thread is within a call. */
  burst(): void {
    for (let n = 0; n < MAX_IN_FLIGHT && !this.#isEnded; n++) this.#write();
  }

  #write(): void {
    const producer = this.#producer;
    if (producer === undefined || this.pending >= MAX_WAITING) return;
    const { partition, ids, values } = this.#records.next();
    const lane = this.#lanes[partition];
    const { producerId, producerEpoch } = producer;
    const bytes = encodeBatch(
      values.map((value) => ({ value })),
      { producer: [producerId, producerEpoch, lane.sequence] },
    );
    lane.sequence += ids.length;
    lane.batches.push({ ids, bytes });
    this.#send();
  }

  #send(): void {
    const infos = this.#client.partitions();
    for (const lane of this.#lanes) {
      if (lane.isBroken && lane.pending > 0) continue;
      if (lane.isBroken) lane.sent = 0;
      lane.isBroken = false;
      const info = infos[lane.partition];
      if (info === undefined || this.#client.link(info.leader) === undefined) continue;
      while (!lane.isBroken && lane.pending < MAX_IN_FLIGHT && lane.sent < lane.batches.length) {
        const batch = lane.batches[lane.sent];
        lane.sent += 1;
        this.#produce(lane, batch, info.id, info.epoch, info.leader);
      }
    }
    if (this.pending > 0) this.#later();
  }

  #later(): void {
    if (this.#isLater) return;
    this.#isLater = true;
    this.#client.strand.clock.schedule(this.#client.dice.between(...RETRY_MS), () => {
      this.#isLater = false;
      this.#send();
    });
  }

  #produce(lane: Lane, batch: Numbered, partitionId: number, epoch: number, leader: number): void {
    const { world } = this.#client;
    lane.pending += 1;
    this.#client.link(leader)?.produce({
      partitionId,
      epoch,
      acks: -1,
      bytes: batch.bytes,
      timeoutMs: REQUEST_TIMEOUT_MS,
      sent: () => undefined,
      settle: (baseOffset) => {
        lane.pending -= 1;
        world.scheduler.mix(baseOffset + 11);
        const at = lane.batches.indexOf(batch);
        // This batch was sent twice, and has a response already.
        if (at === -1) return;
        lane.batches.splice(at, 1);
        lane.sent = Math.max(0, lane.sent - 1);
        const told = { partition: partitionId, baseOffset, ids: batch.ids, acks: -1, epoch } as const;
        for (const observer of world.observers) observer.acknowledged?.(told);
      },
      fail: (error) => {
        lane.pending -= 1;
        const isFirst = lane.batches[0] === batch && !lane.isBroken;
        lane.isBroken = true;
        this.#failed(batch, error, isFirst);
      },
    });
  }

  #failed({ ids }: Numbered, { code, message }: TidemarkError, isFirst: boolean): void {
    const { world, name } = this.#client;
    world.scheduler.mix(code.length + 13);
    if (world.scheduler.isTraced) world.scheduler.note(`${name}: ${ids.join(' ')}: ${code}`);
    if (RETRIED.has(code) || (PREDECESSOR_FAILED.has(code) && !isFirst)) return;
    world.violate(
      'The next batch of an idempotent producer is not rejected',
      `${name}, ${ids.join(' ')}: ${code}: ${message}`,
    );
  }
}
