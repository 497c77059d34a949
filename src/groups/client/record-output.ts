import {
  ANY_TOPIC,
  checkFields,
  checkRecord,
  refuseCall,
  snapshotOf,
} from '../../engine/client/record-check.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import type { RecordInput } from '../../engine/common/types.ts';

/** Takes what a handler writes for one record, until it has succeeded. */
export class RecordOutput {
  #records: [topic: string, record: RecordInput][] | undefined = [];

  /** Writes a record once the handler has succeeded. There is nothing to await. */
  send(topic: string, record: RecordInput): void;
  send(topic: string, record: RecordInput, surplus?: unknown): void {
    if (typeof topic !== 'string' || surplus !== undefined) refuseCall('send', topic, surplus);
    checkRecord(record, ANY_TOPIC);
    checkFields(record);
    if (this.#records === undefined) {
      const sentence =
        'The handler has ended: its output is complete. Await all your work inside the handler.';
      throw new TidemarkError('INVALID_TXN_STATE', sentence);
    }
    this.#records.push([topic, snapshotOf(record)]);
  }

  /**
   * Returns what was written, and refuses further records.
   *
   * @internal
   */
  end(): readonly (readonly [topic: string, record: RecordInput])[] {
    const records = this.#records ?? [];
    this.#records = undefined;
    return records;
  }
}
