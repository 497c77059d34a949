import { execFile, spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';

const run = promisify(execFile);

const DEVICE_BYTES = 2 ** 30;
/** Prints the time, and calls EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH. Node.js has no ioctl(). */
const SHUT_DOWN = `
import fcntl, os, struct, sys, time
directory = os.open(sys.argv[1], os.O_RDONLY)
now = time.monotonic()
fcntl.ioctl(directory, 0x8004587D, struct.pack('I', 2))
print(now * 1000)`;

/** An ext4 file system on a loop device. */
export class Device {
  /** A directory outside the device, which is removed with it. */
  readonly root = mkdtempSync(join(tmpdir(), 'tidemark-power-'));
  readonly mountPoint = join(this.root, 'mounted');
  readonly #image = join(this.root, 'image');

  async format(): Promise<void> {
    mkdirSync(this.mountPoint);
    writeFileSync(this.#image, '');
    truncateSync(this.#image, DEVICE_BYTES);
    await run('mkfs.ext4', ['-q', this.#image]);
  }

  async mount(): Promise<void> {
    await run('mount', ['-o', 'loop', this.#image, this.mountPoint]);
  }

  /** From now on, neither data nor the journal reaches the device. Resolves to the time on the monotonic clock. */
  async failPower(): Promise<number> {
    return Number((await run('python3', ['-c', SHUT_DOWN, this.mountPoint])).stdout);
  }

  async unmount(): Promise<void> {
    await run('umount', [this.mountPoint]);
  }

  remove(): void {
    spawnSync('umount', ['--lazy', this.mountPoint]);
    rmSync(this.root, { recursive: true, force: true });
  }
}
