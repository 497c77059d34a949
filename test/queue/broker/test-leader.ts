// The leader of a queue's partition, with the product's queue code and a log in memory. Its user decides when
// the broker loop runs, and when batches are committed.

import { crc32cByTable } from '../../../native-free/crc32c/index.ts';
import type { BrokerServices } from '../../../src/engine/broker/broker-services.ts';
import { type TopicConfigInput, topicConfig } from '../../../src/engine/common/config.ts';
import { InFlight } from '../../../src/engine/common/in-flight.ts';
import type { PartitionInfo } from '../../../src/engine/common/types.ts';
import type { SteadyClock } from '../../../src/engine/common/wall-time.ts';
import { Replica } from '../../../src/engine/core/replication/replica.ts';
import {
  BatchAttribute,
  batchBytes,
  CRC_FROM,
  nextOffset,
  readBaseOffset,
  writeBaseOffset,
  writeCrc,
  writeLeaderEpoch,
} from '../../../src/engine/log/batch/record-batch.ts';
import { BatchWriter } from '../../../src/engine/log/batch/record-batch-writer.ts';
import { stamp } from '../../../src/engine/log/batch/stamp.ts';
import type { SegmentLog } from '../../../src/engine/log/segments/segment-log.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import { QueueCoordinator } from '../../../src/queue/broker/queue-coordinator.ts';
import type { Slice } from '../../../src/queue/broker/task-runner.ts';
import { QUEUE_FORMAT } from '../../../src/queue/core/topic-policy.ts';
import { OPTIONS_HEADER } from '../../../src/queue/protocol/requests.ts';
import type { RequestClient, RequestContext, RequestHandler } from '../../../src/rpc/broker/context.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import { Reader } from '../../../src/rpc/protocol/schema/reader.ts';
import type { Fields, Message, Partially } from '../../../src/rpc/protocol/schema/types.ts';
import { Writer } from '../../../src/rpc/protocol/schema/writer.ts';
import { TEST_SEED } from '../../engine/log/batch/record-batch-fixtures.ts';
import { newTestLog } from '../../engine/log/log-fixtures.ts';

export const TOPIC = 't';
export const SEGMENT_BYTES = 16_384;
export const QUEUE_CONFIG = {
  'cleanup.policy': 'queue',
  'queue.format': QUEUE_FORMAT,
  'segment.bytes': SEGMENT_BYTES,
} as const;

/** What a replica has of the log. */
export interface LogCopy {
  readonly start: number;
  readonly hwm: number;
  readonly batches: readonly Uint8Array[];
}

export const EMPTY_LOG: LogCopy = { start: 0, hwm: 0, batches: [] };

export interface LeaderOptions {
  readonly clock: Clock;
  readonly steadyClock: SteadyClock;
  readonly info: PartitionInfo;
  readonly config: TopicConfigInput;
  readonly copy: LogCopy;
  /** How the broker reaches other queues. */
  readonly peers?: Pick<BrokerServices, 'metadata' | 'peerMessages'>;
  /** When a slice ends. Default: by the clock, and so never on simulated time. */
  readonly startSlice?: (() => Slice) | undefined;
  onAppend(batch: Uint8Array): void;
  /** The broker loop should call `queues.serve()`. */
  onWake(): void;
  /** The queue has thrown an unexpected error, and has dropped its state. */
  onError(error: unknown): void;
}

export function newClient(clientHost: string): RequestClient {
  return { clientHost, waits: new InFlight(), end: () => undefined };
}

export class TestLeader {
  readonly replica: Replica;
  readonly log: SegmentLog;
  readonly queues: QueueCoordinator;
  /** Where the log started before the last deletion. A follower's may still start there. */
  previousStart: number;
  readonly #options: LeaderOptions;
  readonly #handlers: ReadonlyMap<number, RequestHandler>;

  constructor(options: LeaderOptions) {
    const { clock, steadyClock, info, copy } = options;
    const config = { ...QUEUE_CONFIG, ...options.config };
    const log = newTestLog(config);
    const first = copy.batches.length === 0 ? copy.start : readBaseOffset(copy.batches[0], 0);
    if (first > 0) log.restartAt(first);
    for (const batch of copy.batches) log.append(batch, 0, batch.length);
    log.flush();
    log.deleteBefore(copy.start);
    const replica = new Replica(info, topicConfig(config), log, info.leader);
    replica.beginLeaderEpoch(copy.hwm);
    const host: Partial<BrokerServices> = {
      ...options.peers,
      clock,
      steadyClock,
      wake: options.onWake,
      replicas: [replica],
      heldReplicas: new Set([replica]),
      replicaOf: (topic) => (topic === TOPIC ? replica : undefined),
      appendOwn: (_replica, batch) => this.append(batch),
      flush: () => log.flush(),
      sync: async () => undefined,
      mayHaveBeenReplaced: () => false,
      handleReadError: () => 'NOT_LEADER_OR_FOLLOWER',
      handleRequestError: (_api, error) => options.onError(error),
      deleteRecords: async (_partition, offset) => {
        if (offset > replica.hwm) options.onError(new Error(`Offset ${offset} is not committed.`));
        else if (replica.isLeader) {
          this.previousStart = log.logStart;
          log.deleteBefore(offset);
        }
        return { error: 'NONE', logStart: log.logStart, hwm: replica.hwm };
      },
    };
    this.#options = options;
    this.log = log;
    this.replica = replica;
    this.previousStart = copy.start;
    this.queues = new QueueCoordinator(host as BrokerServices, 2 ** 40, () => false, options.startSlice);
    this.#handlers = new Map(this.queues.handlers().map((handler) => [handler.api.key, handler]));
  }

  /** Serves a request. The request and the response are encoded and decoded, as on any transport. */
  request<Q extends Fields, A extends Fields>(
    api: Api<Q, A>,
    request: Partially<Message<Q>>,
    client: RequestClient,
    respond: (response: Message<A>) => void,
    endsIteration = true,
  ): void {
    const handler = this.#handlers.get(api.key) as unknown as RequestHandler<RequestContext, Q, A>;
    const [sent, received] = [new Writer(), new Writer()];
    api.request.write(sent, request, 0);
    handler.handle(
      { client } as RequestContext,
      api.request.read(new Reader(sent.written), 0),
      (response) => {
        api.response.write(received, response, 0);
        respond(api.response.read(new Reader(received.written), 0));
      },
    );
    if (endsIteration) this.queues.flush();
  }

  /** The batch stays staged until something flushes the log, as in a broker. */
  append(bytes: Uint8Array): void {
    const batch = new Uint8Array(bytes);
    writeBaseOffset(batch, 0, this.log.leo);
    writeLeaderEpoch(batch, 0, this.replica.info.epoch);
    stamp(batch, 0, TEST_SEED);
    this.log.append(batch, 0, batch.length);
    this.#options.onAppend(batch);
  }

  commit(end: number): void {
    const { replica, log } = this;
    log.flush();
    replica.raiseHwm(end);
    for (const read of replica.reads) if (read.offset < end) read.respond('NONE');
  }

  /** Fails what waits for a commit, as a broker does when it hears of a new leader. */
  resign(info: PartitionInfo): void {
    const { replica } = this;
    replica.update(info);
    for (const read of [...replica.reads])
      if (replica.reads.has(read)) read.respond('NOT_LEADER_OR_FOLLOWER');
    this.queues.tick();
  }

  /** Replaces all batches behind the queue's back, as a fault of the disk or a repair does. */
  replaceBatches(batches: readonly Uint8Array[]): void {
    this.log.truncateTo(this.log.logStart);
    for (const batch of batches) this.log.append(batch, 0, batch.length);
    this.log.flush();
  }

  /** Copies what is still in the segments from `from` to `end`. */
  copy(from = this.log.logStart, end = this.log.leo): LogCopy {
    const { log } = this;
    log.flush();
    const start = Math.max(from, log.segments[0]?.baseOffset ?? log.logStart);
    const batches: Uint8Array[] = [];
    for (let offset = start; offset < end; ) {
      const extent = log.read(offset, 1 << 20, end);
      if (extent === undefined) throw new Error(`The log has no batch at offset ${offset}.`);
      const { bytes, to } = extent;
      for (let at = extent.from; at < to; at += batchBytes(bytes, at)) {
        offset = nextOffset(bytes, at);
        batches.push(new Uint8Array(bytes.subarray(at, at + batchBytes(bytes, at))));
      }
    }
    return { start, hwm: this.replica.hwm, batches };
  }
}

/** Returns a batch with a flipped bit and a new CRC, as a repair leaves it if no replica has a copy. */
export function withLostBit(batch: Uint8Array, at: number): Uint8Array {
  const flipped = batch.with(at, batch[at] ^ 1);
  writeCrc(flipped, 0, crc32cByTable(flipped.subarray(CRC_FROM)));
  stamp(flipped, 0, TEST_SEED);
  return flipped;
}

/** Encodes jobs as a producer writes them. With a producer id, they belong to its transaction. */
export function producedBatch(
  jobs: readonly { readonly value: string; readonly options?: object | string }[],
  producerId?: number,
): Uint8Array {
  const writer = new BatchWriter(1 << 20);
  for (const { value, options = {} } of jobs)
    writer.tryAppend(1, null, value, {
      [OPTIONS_HEADER]: typeof options === 'string' ? options : JSON.stringify(options),
    });
  if (producerId !== undefined) {
    writer.setProducer(producerId, 0, 0);
    writer.setAttributes(BatchAttribute.TRANSACTIONAL);
  }
  writer.finishWithCrc(crc32cByTable);
  return writer.bytesView();
}
