// What must hold for transactions, whatever fails. Producers report what they have heard; the logs say what has become of it.
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import { batchBytes, readProducerId } from '../../../src/engine/log/batch/record-batch.ts';
import { readRecords } from '../../../src/engine/log/batch/record-batch-reader.ts';
import { readMarker } from '../../../src/engine/log/batch/transaction-marker.ts';

/** A transaction, as its producer knows it. */
export interface KnownTransaction {
  readonly name: string;
  readonly transactionalId: string;
  /** Maps each partition to the records that were acknowledged. */
  readonly records: Map<number, string[]>;
  /** The offset that its group commits with it. */
  offset: number | undefined;
  /** 'maybe': a commit was asked for, and the producer does not know whether it was heard. */
  outcome: 'none' | 'maybe' | 'committed';
}

const READ_BYTES = 1 << 20;

export class Ledger {
  readonly #transactions: KnownTransaction[] = [];
  /** Maps each transactional id to the last producer that has begun, and that has told so. */
  readonly #present = new Map<string, { producer: string; producerId: number; producerEpoch: number }>();
  readonly violate: (invariant: string, detail: string) => void;
  fenced = 0;

  constructor(violate: (invariant: string, detail: string) => void) {
    this.violate = violate;
  }

  get committed(): number {
    return this.#transactions.filter(({ outcome }) => outcome === 'committed').length;
  }

  get size(): number {
    return this.#transactions.length;
  }

  begin(name: string, transactionalId: string): KnownTransaction {
    const transaction = {
      name,
      transactionalId,
      records: new Map(),
      offset: undefined,
      outcome: 'none',
    } as const;
    const known: KnownTransaction = { ...transaction };
    this.#transactions.push(known);
    return known;
  }

  /** A producer uses the id from now on, unless the response to a later producer has overtaken its own. */
  initialized(transactionalId: string, producer: string, producerId: number, producerEpoch: number): void {
    const present = this.#present.get(transactionalId);
    if (present?.producerId === producerId && present.producerEpoch > producerEpoch) return;
    this.#present.set(transactionalId, { producer, producerId, producerEpoch });
  }

  isPresent(transactionalId: string, producer: string): boolean {
    return this.#present.get(transactionalId)?.producer === producer;
  }

  /** `offsets`: by transactional id, what its group has as the committed offset; -1 if it has none. */
  checkEnd(leaders: readonly Replica[], offsets: ReadonlyMap<string, number>): void {
    const valid = leaders.map((replica) => this.#validRecords(replica));
    const expected = new Map([...offsets.keys()].map((id) => [id, -1]));
    for (const transaction of this.#transactions) {
      const { name, transactionalId, records, offset, outcome } = transaction;
      const written = [...records].flatMap(([partition, ids]) => ids.map((id) => ({ partition, id })));
      const found = written.filter(({ partition, id }) => valid[partition]?.has(id) === true);
      const what = `${name}: ${found.length} of ${written.length} records are valid`;
      if (found.length > 0 && found.length < written.length)
        this.violate('A transaction is committed as a whole or not at all', what);
      if (outcome === 'committed' && found.length < written.length)
        this.violate('An acknowledged commit lasts', what);
      if (outcome === 'none' && found.length > 0)
        this.violate('Records are valid only if their producer has committed them', what);
      if (found.length > 0 && offset !== undefined)
        expected.set(transactionalId, Math.max(offset, expected.get(transactionalId) ?? -1));
    }
    for (const [id, offset] of expected)
      if (offsets.get(id) !== offset)
        this.violate(
          'Offsets are committed together with the records of their transaction',
          `${id} has the offset ${offsets.get(id)} instead of ${offset}`,
        );
  }

  /** The records of one partition whose transactions were committed. */
  #validRecords(replica: Replica): Set<string> {
    const { log, hwm, info } = replica;
    const valid = new Set<string>();
    const open = new Map<number, string[]>();
    for (let offset = log.logStart; offset < hwm; ) {
      const extent = log.read(offset, READ_BYTES, hwm);
      if (extent === undefined) break;
      for (let at = extent.from; at < extent.to; at += batchBytes(extent.bytes, at)) {
        const producerId = readProducerId(extent.bytes, at);
        const marker = readMarker(extent.bytes, at);
        if (marker !== undefined) {
          if (marker.isCommit)
            for (const id of open.get(producerId) ?? []) {
              if (valid.has(id))
                this.violate('A record is written once', `${id} in partition ${info.partition}`);
              valid.add(id);
            }
          open.delete(producerId);
        }
        const ids = open.get(producerId) ?? [];
        offset = readRecords(extent.bytes, at, extent.to, (_offset, _timestamp, _key, value) => {
          ids.push(Buffer.from(value ?? []).toString());
          open.set(producerId, ids);
        });
      }
    }
    if (open.size > 0)
      this.violate('Each transaction ends', `partition ${info.partition}: ${[...open.values()].join(' ')}`);
    return valid;
  }
}
