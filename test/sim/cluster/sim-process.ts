import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import type { Arena } from '../../../src/engine/shared/arena.ts';
import type { Strand } from './strand.ts';

/** One incarnation of the process with the main thread and all brokers. */
export class SimProcess {
  readonly main: Strand;
  readonly arena: Arena;
  /** Undefined while it starts. */
  coordinator: Coordinator | undefined;

  constructor(main: Strand, arena: Arena) {
    this.main = main;
    this.arena = arena;
  }
}

/** A UUID in the format of the product: 16 bytes in 22 characters. */
export function uuidOf(number: number): string {
  const bytes = Buffer.alloc(16);
  // Ids of different topics differ in many characters.
  for (const at of [0, 4, 8, 12]) bytes.writeInt32BE(number, at);
  return bytes.toString('base64url');
}
