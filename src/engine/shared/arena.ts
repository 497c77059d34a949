import { Buffer } from 'node:buffer';
import { Kernels, WORKSPACE_BYTES } from '../../../native-free/kernels/index.ts';
import { TidemarkError } from '../common/errors.ts';
import { newSharedMemory } from '../platform/process-limits.ts';

/** The alignment of each region. It is two cache lines, because processors prefetch lines in pairs. */
const ALIGN_BYTES = 128;

function alignUp(bytes: number): number {
  return Math.ceil(bytes / ALIGN_BYTES) * ALIGN_BYTES;
}

/**
 * One thread's view of the shared memory that holds all rings, channels and tables of a cluster. It is a
 * WebAssembly memory, so that the kernels can checksum and compress bytes in place.
 */
export class ArenaView {
  readonly memory: WebAssembly.Memory;
  readonly buffer: SharedArrayBuffer;
  readonly bytes: Buffer;
  readonly int32: Int32Array;
  readonly float64: Float64Array;

  constructor(memory: WebAssembly.Memory) {
    this.memory = memory;
    this.buffer = memory.buffer as unknown as SharedArrayBuffer;
    this.bytes = Buffer.from(this.buffer);
    this.int32 = new Int32Array(this.buffer);
    this.float64 = new Float64Array(this.buffer);
  }
}

/** Allocates zero-filled regions of the shared memory. Only the main thread has an Arena. */
export class Arena extends ArenaView {
  /** The end of the allocated memory. It starts above 0, so that address 0 can mean "none". */
  #end = ALIGN_BYTES;
  readonly #free = new Map<number, number[]>();

  /** `memory` must be filled with zeros. */
  constructor(memory = newSharedMemory()) {
    super(memory);
  }

  allocate(bytes: number): number {
    const size = alignUp(bytes);
    const reused = this.#free.get(size)?.pop();
    if (reused !== undefined) {
      this.bytes.fill(0, reused, reused + size);
      return reused;
    }
    const address = this.#end;
    if (address + size > this.buffer.byteLength) {
      const gigabytes = this.buffer.byteLength / 2 ** 30;
      throw new TidemarkError(
        'UNSUPPORTED',
        `The cluster's shared memory of ${gigabytes} GiB is full. Close unneeded clients, or start fewer brokers.`,
      );
    }
    this.#end += size;
    return address;
  }

  /** Frees a region that no thread uses any more. The next allocation of the same size reuses it. */
  release(address: number, bytes: number): void {
    const size = alignUp(bytes);
    const freeList = this.#free.get(size);
    if (freeList === undefined) this.#free.set(size, [address]);
    else freeList.push(address);
  }

  allocateWorkspace(): number {
    return this.allocate(WORKSPACE_BYTES);
  }

  releaseWorkspace(address: number): void {
    this.release(address, WORKSPACE_BYTES);
  }
}

/** Instantiates the kernels for one thread. Each thread needs a workspace of its own in the arena. */
export function createKernels(view: ArenaView, workspace: number, module: WebAssembly.Module): Kernels {
  return new Kernels(view.memory, workspace, module);
}
