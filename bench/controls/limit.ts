import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { compileKernels } from '../../native-free/kernels/index.ts';
import { channelBytes, POSITION_BYTES, ringBytes } from '../../native-free/sharedarraybuffer-utils/index.ts';
import { DEFAULT_BATCH_BYTES } from '../../src/engine/common/limits.ts';
import { BatchWriter } from '../../src/engine/log/batch/record-batch-writer.ts';
import { terminateSafely } from '../../src/engine/platform/thread-end.ts';
import { Arena } from '../../src/engine/shared/arena.ts';
import type { RoundResult } from '../common/round.ts';
import { check, type Scenario } from '../measure/scenario.ts';
import { RECORD_BYTES, sampleRecords } from '../workload/records.ts';

// The limit of this machine: raw threads that copy and check the same bytes as a cluster.
//
//   producer --channel--> leader --ring--> follower 1 --> its own ring
//                                     \--> follower 2 --> its own ring
//
// The producer copies values of 256 bytes from separate arrays into a batch, copies that into the channel and
// computes its CRC. The leader checks it and copies it into its ring. Each follower checks it there and
// copies it into a ring of its own. The kernels, channels, rings and bells are those of the product. The
// waits block, and there is nothing else: no encoding, offsets, promises, partitions or responses.

/** A ring is about as large as a broker's logs in `cluster.memory`. A smaller ring would fit into faster caches. */
export const LIMIT_RING_BYTES = 16 << 20;
export const LIMIT_CHANNEL_BYTES = 4 << 20;
const REPLICAS = 3;

/** The shared memory of the threads. */
export interface LimitAddresses {
  readonly channel: number;
  /** The rings of the leader and of each follower. */
  readonly rings: readonly number[];
  /** The bells of the producer, the leader and each follower. */
  readonly bells: readonly number[];
  /** The positions that count how many batches the leader and each follower have copied. */
  readonly taken: readonly number[];
}

/** A finished batch of sample records, of the size a producer sends by default. */
interface TemplateBatch {
  readonly bytes: Uint8Array;
  /** The positions of the values in `bytes`. */
  readonly valuesAt: readonly number[];
  readonly values: readonly Uint8Array[];
}

function templateBatch(): TemplateBatch {
  const writer = new BatchWriter(2 * DEFAULT_BATCH_BYTES);
  const values = sampleRecords(512).map(({ value }) => value);
  const valuesAt: number[] = [];
  while (writer.bytes < DEFAULT_BATCH_BYTES) {
    writer.tryAppend(1_700_000_000_000, null, values[valuesAt.length % values.length]);
    // A record without headers ends with its value and one byte for their count.
    valuesAt.push(writer.bytes - 1 - RECORD_BYTES);
  }
  writer.finish();
  return { bytes: writer.bytesView().slice(), valuesAt, values };
}

export interface LimitThreadData {
  readonly memory: WebAssembly.Memory;
  readonly module: WebAssembly.Module;
  readonly workspace: number;
  readonly role: 'producer' | 'leader' | 'follower';
  /** 0 for the leader, 1 and up for followers. */
  readonly index: number;
  readonly addresses: LimitAddresses;
  readonly template: TemplateBatch;
}

export class LimitScenario implements Scenario {
  readonly #arena = new Arena();
  readonly #workers: Worker[] = [];
  readonly #template = templateBatch();
  #addresses: LimitAddresses | undefined;

  async start(): Promise<void> {
    const arena = this.#arena;
    const many = (count: number, bytes: number): number[] =>
      Array.from({ length: count }, () => arena.allocate(bytes));
    const addresses = {
      channel: arena.allocate(channelBytes(LIMIT_CHANNEL_BYTES)),
      rings: many(REPLICAS, ringBytes(LIMIT_RING_BYTES)),
      bells: many(REPLICAS + 1, 128),
      taken: many(REPLICAS, POSITION_BYTES),
    };
    this.#addresses = addresses;
    const roles = ['producer', 'leader', ...Array(REPLICAS - 1).fill('follower')];
    roles.forEach((role, index) => {
      const workerData = {
        memory: arena.memory,
        module: compileKernels(),
        workspace: arena.allocateWorkspace(),
        role,
        index: Math.max(0, index - 1),
        addresses,
        template: this.#template,
      };
      this.#workers.push(
        new Worker(new URL('./limit-thread.js', import.meta.url), { workerData, execArgv: [] }),
      );
    });
    await Promise.all(this.#workers.map((worker) => once(worker, 'message')));
  }

  async round(durationMs: number): Promise<RoundResult> {
    const [producer] = this.#workers;
    producer.postMessage({ durationMs });
    const [{ batches, elapsedMs }] = (await once(producer, 'message')) as [
      { batches: number; elapsedMs: number },
    ];
    return { records: batches * this.#template.valuesAt.length, failed: 0, elapsedMs };
  }

  /** The rings got the same frames in the same order, so their bytes must be equal. */
  async check(isLast: boolean): Promise<undefined> {
    if (!isLast) return;
    const { rings } = this.#addresses as LimitAddresses;
    const { bytes } = this.#arena;
    const header = ringBytes(LIMIT_RING_BYTES) - LIMIT_RING_BYTES;
    const frames = rings.map((ring) => Buffer.from(bytes.buffer, ring + header, LIMIT_RING_BYTES));
    const isWritten = frames[0].some((byte) => byte !== 0);
    check(isWritten && frames.every((other) => frames[0].equals(other)), 'the rings differ');
  }

  async close(): Promise<void> {
    await Promise.all(this.#workers.map((worker) => terminateSafely(() => worker.terminate())));
  }
}
