import type { Disk } from '../files/disk.ts';
import { scan } from '../segments/scan.ts';

const STEP_BYTES = 1 << 20;

/** A sealed segment, as its log knows it. It is plain data, because it goes to another thread. */
export interface ScrubbedSegment {
  readonly path: string;
  readonly baseOffset: number;
  readonly nextOffset: number;
  readonly bytes: number;
  readonly gapsAllowed: boolean;
}

export interface ScrubFault {
  readonly path: string;
  readonly position: number;
  /** The first offset that cannot be read. */
  readonly offset: number;
  readonly message: string;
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
    let lastEpoch = -1;
    while (position < bytes) {
      const maxBytes = Math.min(STEP_BYTES, bytes - position);
      const found = scan(file, { position, offset, lastEpoch, gapsAllowed, maxBytes });
      if (found.fault !== undefined)
        return { path, position: found.position, offset: found.nextOffset, message: found.fault.message };
      if (found.position === position) {
        const message = `${path} ends at byte ${position}, but had ${bytes} bytes.`;
        return { path, position, offset, message };
      }
      yield found.position - position;
      ({ position, nextOffset: offset, lastEpoch } = found);
    }
    if (offset === segment.nextOffset && position === bytes) return undefined;
    const message = `${path} ends at offset ${offset} and byte ${position}, but had ended at offset ${segment.nextOffset} and byte ${bytes}.`;
    return { path, position, offset, message };
  } finally {
    file.close();
  }
}
