/** A request of a client, or of the administrator of the voters. */
export interface Call {
  readonly id: number;
  readonly kind: 'propose' | 'add' | 'remove' | 'transfer';
  /** The voter that was asked, or 0 for any leader. */
  readonly node: number;
  readonly what: string;
  readonly data: Uint8Array | undefined;
  readonly beganMs: number;
  outcome: 'pending' | 'succeeded' | 'rejected' | 'unknown';
}

const MARK = Buffer.from('"retention.ms":');

/** The last record of every proposal. It holds the id of the call. */
export function markOf(call: number): {
  type: 'broker-config';
  id: number;
  config: { 'retention.ms': number };
} {
  return { type: 'broker-config', id: -1, config: { 'retention.ms': call } };
}

/** The id of the call that proposed these bytes. */
export function callOf(data: Uint8Array): number {
  const bytes = Buffer.from(data.buffer, data.byteOffset, data.length);
  const at = bytes.lastIndexOf(MARK);
  return at === -1 ? -1 : Number.parseInt(bytes.toString('latin1', at + MARK.length), 10);
}
