// Decodes a batch of a queue's log into plain objects, for the tests of the format and for the simulator.

import type { EventType } from '../../../src/queue/core/job.ts';
import { EntryReader } from '../../../src/queue/protocol/entries.ts';

export type JobFields = ReturnType<EntryReader['job']>;

export interface Entry {
  readonly kind: EntryReader['kind'];
  readonly position: number;
  readonly bytes: number;
  readonly event: EventType | undefined;
  /** Empty if the entry is corrupt. */
  readonly name: string;
  readonly writtenAt: number | undefined;
  /** Undefined if it is corrupt. */
  readonly content: Buffer | undefined;
  readonly job: JobFields | undefined;
  readonly lifetimeMs: number | undefined;
}

export function readEntries(batch: Uint8Array): Entry[] {
  const entries: Entry[] = [];
  for (const reader = new EntryReader(batch, 0); reader.next(); ) {
    const { kind, position, bytes, event } = reader;
    const isValid = kind !== 'corrupt';
    entries.push({
      kind,
      position,
      bytes,
      event,
      name: isValid ? reader.name() : '',
      writtenAt: isValid ? reader.writtenAt : undefined,
      job: kind === 'add' || kind === 'update' ? { ...reader.job() } : undefined,
      lifetimeMs: kind === 'put' ? reader.lifetimeMs() : undefined,
      content: isValid ? reader.content() : undefined,
    });
  }
  return entries;
}
