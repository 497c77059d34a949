import { readLeaderEpoch } from '../batch/record-batch.ts';
import type { Disk } from '../files/disk.ts';
import { scan } from '../segments/scan.ts';

/** How many bytes are checked in one step. */
const STEP_BYTES = 1 << 20;

/** A sealed segment, as its log knows it. It is plain data, because it goes to another thread. */
export interface ScrubbedSegment {
  readonly path: string;
  readonly baseOffset: number;
  readonly nextOffset: number;
  readonly bytes: number;
  readonly gapsAllowed: boolean;
}

/** Damage in a sealed segment. */
export interface ScrubFault {
  readonly path: string;
  readonly position: number;
  /** The first offset that cannot be read. */
  readonly offset: number;
  readonly sentence: string;
}

/**
 * Checks every byte of a sealed segment again. Each step yields the number of bytes that it has checked. The
 * caller must ignore the fault if the segment has left the log meanwhile, because retention and compaction
 * remove files.
 */
export function* scrub(disk: Disk, segment: ScrubbedSegment): Generator<number, ScrubFault | undefined> {
  const { path, bytes, gapsAllowed } = segment;
  const file = disk.open(path);
  try {
    let position = 0;
    let offset = segment.baseOffset;
    let epoch = -1;
    while (position < bytes) {
      const bytesMax = Math.min(STEP_BYTES, bytes - position);
      let firstEpoch = -1;
      // The CRC does not cover epochs, and a scan does not know those of the step before. So they are
      // compared here.
      const batch = (batches: Uint8Array, at: number): void => {
        if (firstEpoch === -1) firstEpoch = readLeaderEpoch(batches, at);
      };
      const found = scan(file, { position, offset, gapsAllowed, bytesMax, batch });
      if (found.fault !== undefined)
        return {
          path,
          position: found.fault.position,
          offset: found.nextOffset,
          sentence: found.fault.sentence,
        };
      if (found.position === position) {
        const sentence = `${path} ends at byte ${position}, but had ${bytes} bytes.`;
        return { path, position, offset, sentence };
      }
      if (firstEpoch < epoch) {
        const sentence = `${path}, byte ${position}: The batch at offset ${offset} has leader epoch ${firstEpoch}, after one of ${epoch}.`;
        return { path, position, offset, sentence };
      }
      yield found.position - position;
      ({ position, nextOffset: offset, lastEpoch: epoch } = found);
    }
    // After compaction the next segment may begin behind a gap.
    const isEnd = gapsAllowed ? offset <= segment.nextOffset : offset === segment.nextOffset;
    if (isEnd && position === bytes) return undefined;
    const sentence = `${path} ends at offset ${offset} and byte ${position}, but had ended at offset ${segment.nextOffset} and byte ${bytes}.`;
    return { path, position, offset, sentence };
  } finally {
    file.close();
  }
}
