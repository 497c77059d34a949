import { RecordDecoder } from '../../../src/engine/client/record-decoding.ts';
import type { Isolation, PartitionInfo } from '../../../src/engine/common/types.ts';
import { ANY_EPOCH } from '../../../src/engine/core/replication/partition-leader.ts';
import { batchBytes, nextOffset } from '../../../src/engine/log/batch/record-batch.ts';
import type { FetchResponse } from '../../../src/engine/shared/client-requests.ts';
import { type IdentifiedRecord, idOf, recordsIn } from './canon.ts';
import type { ReadRecord } from './observer.ts';
import { REQUEST_TIMEOUT_MS, type SimClient } from './sim-client.ts';

const READ_INTERVAL_MS = [1, 30] as const;
const WAITS_MS = [0, 0, 20] as const;

type ReadRequest = Pick<ReadRecord, 'partition' | 'requestedAtMs' | 'epoch' | 'isolation'>;

/** Reads all partitions from their start, from leaders and from followers. */
export class SimReader {
  readonly #client: SimClient;
  readonly #offsets: number[];
  readonly #isolation: Isolation;

  constructor(client: SimClient, isolation: Isolation = 'read_uncommitted') {
    this.#client = client;
    this.#isolation = isolation;
    this.#offsets = Array.from({ length: client.world.plan.partitions }, () => 0);
    for (const [partition] of this.#offsets.entries()) this.#next(partition);
  }

  get offsets(): readonly number[] {
    return this.#offsets;
  }

  #next(partition: number): void {
    const { strand, dice } = this.#client;
    strand.clock.schedule(dice.between(...READ_INTERVAL_MS), () => this.#read(partition));
  }

  #read(partition: number): void {
    const { dice, world } = this.#client;
    const info = this.#client.partitions()[partition];
    const isAnyReplica = dice.percent(40);
    const broker = isAnyReplica ? dice.pick(info?.replicas ?? [0]) : (info?.leader ?? 0);
    const link = this.#client.link(broker);
    if (info === undefined || link === undefined) {
      this.#next(partition);
      return;
    }
    const requestedAtMs = world.nowMs;
    const request = {
      partitionId: info.id,
      offset: this.#offsets[partition],
      maxBytes: world.plan.channelBytes / 4,
      waitMs: dice.pick(WAITS_MS),
      fromAnyReplica: isAnyReplica,
      epoch: isAnyReplica ? ANY_EPOCH : info.epoch,
      isolation: this.#isolation,
      timeoutMs: 3 * REQUEST_TIMEOUT_MS,
    };
    link.fetch(
      request,
      (response) => {
        const { epoch, isolation } = request;
        this.#handleResponse(info, response, { partition: info.id, requestedAtMs, epoch, isolation });
        this.#next(partition);
      },
      () => this.#next(partition),
    );
  }

  #handleResponse(info: PartitionInfo, response: FetchResponse, requested: ReadRequest): void {
    const { partition } = info;
    const { error, hwm, logStart } = response;
    const { world, name } = this.#client;
    if (error === 'OFFSET_OUT_OF_RANGE' && logStart > this.#offsets[partition]) {
      this.#offsets[partition] = logStart;
      for (const observer of world.observers) observer.skipped?.(name, requested.partition, logStart);
    }
    if (error !== 'NONE') return;
    const isRaw = this.#isolation === 'read_uncommitted';
    const { records, next } = isRaw ? allOf(response) : committedOf(info, this.#offsets[partition], response);
    for (const record of records) {
      // A response begins with the whole batch that has the offset.
      if (record.offset < this.#offsets[partition]) continue;
      const read = { reader: name, hwm, ...requested, ...record };
      for (const observer of world.observers) observer.read?.(read);
    }
    this.#offsets[partition] = Math.max(this.#offsets[partition], next);
  }
}

interface Taken {
  readonly records: readonly IdentifiedRecord[];
  /** The offset after them. */
  readonly next: number;
}

function allOf({ bytes, from, to }: FetchResponse): Taken {
  const copy = Buffer.from(bytes.subarray(from, to));
  const records: IdentifiedRecord[] = [];
  let next = 0;
  for (let at = 0; at < copy.length; at += batchBytes(copy, at)) {
    records.push(...recordsIn(copy, at, at + batchBytes(copy, at)));
    next = nextOffset(copy, at);
  }
  return { records, next };
}

/** What the product's readers get of committed transactions. */
function committedOf(info: PartitionInfo, offset: number, response: FetchResponse): Taken {
  const result = new RecordDecoder(info, offset, response).next();
  if (result === 'corrupt') return { records: [], next: offset };
  const records = result.records.map((record) => ({ offset: record.offset, id: idOf(record.value) }));
  return { records, next: result.nextOffset };
}
