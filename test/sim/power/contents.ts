import { OFFSETS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import { readProducerId } from '../../../src/engine/log/batch/record-batch.ts';
import { readRecords } from '../../../src/engine/log/batch/record-batch-reader.ts';
import { readMarker } from '../../../src/engine/log/batch/transaction-marker.ts';
import { decodeGroupRecordKey } from '../../../src/groups/protocol/group-records.ts';
import { decodeJson, encodeJson, type Queries, readQueue } from '../../../src/queue/protocol/requests.ts';
import { forEachBatch } from '../cluster/canon.ts';
import type { Session } from './session.ts';

interface PartitionContents {
  readonly logStart: number;
  /** Maps offsets to records. */
  readonly records: ReadonlyMap<number, { readonly key: string; readonly value: string }>;
  /** The keys of the records in committed transactions. For offsets, the names of their groups. */
  readonly committed: ReadonlySet<string>;
}

/** What the leaders of a cluster have. */
export class Contents {
  /** The ids of the jobs in the queue. */
  readonly jobs: ReadonlySet<string>;
  readonly #session: Session;
  readonly #read = new Map<Replica, PartitionContents>();

  private constructor(session: Session, jobs: ReadonlySet<string>) {
    this.#session = session;
    this.jobs = jobs;
  }

  static async read(session: Session): Promise<Contents> {
    if (!session.coordinator.topics.has('queue')) return new Contents(session, new Set());
    const query = encodeJson({ type: 'list', filter: {}, after: 0, limit: 1_000 });
    const { result } = await session.request(['queue', 0], readQueue, 0, { topic: 'queue', query });
    return new Contents(session, new Set(decodeJson<Queries['list'][1]>(result).jobs.map(({ id }) => id)));
  }

  of(topic: string, partition = 0): PartitionContents {
    const leader = this.#session.leaderOf(topic, partition);
    if (leader === undefined) return { logStart: 0, records: new Map(), committed: new Set() };
    const contents = this.#read.get(leader) ?? contentsOf(leader);
    this.#read.set(leader, contents);
    return contents;
  }
}

function contentsOf(leader: Replica): PartitionContents {
  const records = new Map<number, { key: string; value: string }>();
  const committed = new Set<string>();
  const open = new Map<number, string[]>();
  const text = (bytes: Uint8Array | null): string => Buffer.from(bytes ?? []).toString();
  forEachBatch(leader, 0, leader.hwm, (bytes) => {
    const producerId = readProducerId(bytes, 0);
    const keys = open.get(producerId) ?? [];
    const marker = readMarker(bytes, 0);
    if (marker?.isCommit === true) for (const key of keys) committed.add(key);
    open.set(producerId, marker === undefined ? keys : []);
    readRecords(bytes, 0, bytes.length, (offset, _timestamp, key, value) => {
      records.set(offset, { key: text(key), value: text(value) });
      const isOffset = leader.info.topic === OFFSETS_TOPIC && key !== null;
      keys.push(isOffset ? (decodeGroupRecordKey(key)?.group ?? '') : text(key));
    });
  });
  return { logStart: leader.log.logStart, records, committed };
}
