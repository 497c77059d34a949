import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { nowMs } from '../../../src/engine/platform/clock.ts';
import { DeviceReads } from '../../../src/engine/platform/device-reads.ts';
import { testWithPosix } from '../../tools/platform.ts';

const READ_BYTES = 1 << 20;

/** Whether a disk is cold after one read of this duration, during which the process has read blocks from a device. */
function isColdAfter(durationMs: number, blocks: number): boolean {
  const { resourceUsage } = process;
  const usage = { ...resourceUsage() };
  process.resourceUsage = () => usage;
  try {
    const reads = new DeviceReads();
    usage.fsRead += blocks;
    reads.onRead(nowMs() - durationMs, READ_BYTES);
    return reads.areRecent;
  } finally {
    process.resourceUsage = resourceUsage;
  }
}

testWithPosix('a count of reads')(
  'a disk is cold only after a read that was slow and came from the device',
  () => {
    assert.is(isColdAfter(10, READ_BYTES / 512), true);
    // The start lies in the future, so that this read is fast however busy the machine is.
    assert.is(isColdAfter(-60_000, READ_BYTES / 512), false);
    assert.is(isColdAfter(10, 8), false);
  },
);

test.run();
