// Prints what the files of a partition say about idempotent producers and their transactions.

import type { TransactionMarker } from '../engine/common/types.ts';
import { baseOffsetOf, SNAPSHOT_SUFFIX, TRANSACTION_INDEX_SUFFIX } from '../engine/log/files/file-names.ts';
import { decodeAborted } from '../engine/log/segments/aborted-index.ts';
import { decodeProducers } from '../engine/log/segments/producer-snapshot.ts';
import type { Output } from './output.ts';

export function isProducersFile(name: string): boolean {
  return baseOffsetOf(name, SNAPSHOT_SUFFIX) !== undefined;
}

/**
 * Prints a line for each producer, with the batches that the partition would recognize as duplicates. Returns
 * false if the file is damaged.
 */
export function dumpProducers(path: string, bytes: Buffer, output: Output): boolean {
  const found = decodeProducers(bytes);
  if (found === undefined) {
    const damage = `${path} is damaged, or not a snapshot of producers: its checksum or its numbers are wrong.`;
    output.line(damage, { damage });
    return false;
  }
  for (const [producerId, { epoch, batches }] of found.states.entries()) {
    const shown = batches.map(({ firstSequence, baseOffset, nextOffset }) => ({
      firstSequence,
      baseOffset,
      lastOffset: nextOffset - 1,
    }));
    const text = shown.map(
      ({ firstSequence, baseOffset, lastOffset }) =>
        `  offsets ${baseOffset} to ${lastOffset} from sequence ${firstSequence}`,
    );
    const transactionStart = found.states.transactions.open.get(producerId);
    const open = transactionStart === undefined ? '' : `  transaction since offset ${transactionStart}`;
    output.line(`producer ${producerId}/${epoch}${text.join('')}${open}`, {
      producerId,
      producerEpoch: epoch,
      batches: shown,
      transactionStart,
    });
  }
  return true;
}

export function describeMarker({ isCommit, coordinatorEpoch }: TransactionMarker): string {
  return `${isCommit ? 'commits' : 'aborts'} the transaction, coordinator epoch ${coordinatorEpoch}`;
}

export function isAbortedFile(name: string): boolean {
  return baseOffsetOf(name, TRANSACTION_INDEX_SUFFIX) !== undefined;
}

/**
 * Prints a line for each aborted transaction whose marker is in the segment. Returns false if the file is
 * damaged.
 */
export function dumpAborted(path: string, bytes: Buffer, output: Output): boolean {
  const found = decodeAborted(bytes, { baseOffset: 0, nextOffset: Number.POSITIVE_INFINITY });
  if (found === undefined) {
    const damage = `${path} is damaged, or not an index of aborted transactions: its numbers are wrong.`;
    output.line(damage, { damage });
    return false;
  }
  for (const aborted of found) {
    const { producerId, firstOffset, lastOffset, lastStableOffset } = aborted;
    output.line(
      `producer ${producerId}  offsets ${firstOffset} to ${lastOffset}  last stable offset ${lastStableOffset}`,
      aborted,
    );
  }
  return true;
}
