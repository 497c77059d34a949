import { readFileSync } from 'node:fs';
import { SourceMap } from 'node:module';
import { isMainThread, MessageChannel, type MessagePort, Worker } from 'node:worker_threads';
import { closeBell, reopenBell } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { TidemarkError } from '../common/errors.ts';
import { REQUEST_CHANNEL_BYTES, RESPONSE_CHANNEL_BYTES, TAIL_RING_BYTES } from '../common/limits.ts';
import { packageFile } from '../common/package-files.ts';
import { serveClock } from '../platform/clock.ts';
import { explainThreadError } from '../platform/deployment.ts';
import { openFilesPerBroker } from '../platform/descriptors.ts';
import { diskSpaceOf } from '../platform/disk-space.ts';
import { findKernels, keptThread } from '../platform/kept-files.ts';
import {
  isAddressSpaceLimited,
  isThreadLimitError,
  oldSpaceFlagBytes,
  requireAddressSpace,
  THREAD_LIMIT_REACHED,
} from '../platform/process-limits.ts';
import { profileFlags } from '../platform/profile-flags.ts';
import { systemPlatform } from '../platform/system.ts';
import { afterThreadExit, beforeThreadExit, terminateSafely } from '../platform/thread-end.ts';
import { Arena } from '../shared/arena.ts';
import type { BrokerNotification, BrokerThreadData } from '../shared/control-messages.ts';
import type { ClusterEnvironment } from './environment.ts';

/** How many broker threads run in this process, over all clusters. */
let running = 0;
/** The running threads that may not have reserved their address space yet. */
const starting = new Set<Worker>();

const BUNDLE_LOCATION = /(?<=at |\()(?:[A-Z]:)?[\\/].*[\\/]broker-thread\.cjs:(\d+):(\d+)/g;
let sourceMap: SourceMap | undefined;

/**
 * Replaces locations in the broker's minified bundle with those in the sources. With --enable-source-maps,
 * every broker would parse the source map when it starts. Here it is parsed for the first stack trace.
 */
function withSourceLocations(stack: string): string {
  try {
    return stack.replace(BUNDLE_LOCATION, (location, line: string, column: string) => {
      sourceMap ??= new SourceMap(JSON.parse(readFileSync(packageFile('./broker-thread.cjs.map'), 'utf8')));
      const entry = sourceMap.findEntry(Number(line) - 1, Number(column) - 1);
      if (!('originalSource' in entry)) return location;
      const source = entry.originalSource.replace('../../', 'tidemark/');
      return `${source}:${entry.originalLine + 1}:${entry.originalColumn + 1}`;
    });
  } catch {
    // Deployment tools often remove source maps, and the process may be out of file descriptors.
    return stack;
  }
}

/** A thread that loads the code of a broker, and then waits for run() or discard(). */
class BrokerWorker extends Worker {
  readonly clockAdopted: Promise<void>;
  /** Undefined before run(), and once the thread has exited, because its successor uses the same bell. */
  #bell: readonly [int32: Int32Array, index: number] | undefined;
  /** Closes when the thread has run its last JavaScript. */
  readonly #liveness: MessagePort;

  constructor(script: string | URL, id: number) {
    const { port1, port2: liveness } = new MessageChannel();
    const { port1: clockServer, port2: clock } = new MessageChannel();
    const options = {
      name: `tidemark broker ${id}`,
      workerData: { liveness, clock, oldSpaceBytes: oldSpaceFlagBytes() },
      transferList: [liveness, clock],
      // A broker must not inherit the caller's loader and inspector flags.
      execArgv: profileFlags(`broker-${id}`),
    };
    const [source, workerOptions] =
      typeof script === 'string' ? keptThread(script, options) : [script, options];
    super(source, workerOptions);
    this.#liveness = port1;
    this.clockAdopted = serveClock(clockServer);
    // An exiting process terminates its threads, which needs the protection of thread-end.ts. A cluster in a worker
    // thread goes without: the process outlives that thread, and nothing would call afterThreadExit().
    if (running++ === 0 && isMainThread) process.on('exit', beforeThreadExit);
    starting.add(this.once('online', () => starting.delete(this)));
    this.once('exit', () => {
      if (this.#bell !== undefined) reopenBell(...this.#bell);
      this.#bell = undefined;
      port1.close();
      clockServer.close();
      starting.delete(this);
      if (--running === 0) process.off('exit', beforeThreadExit);
      afterThreadExit();
    });
    // These listeners run before those of the coordinator.
    this.on('error', (error: NodeJS.ErrnoException) => {
      explainThreadError(error);
      // In Node.js 24, the stack of a thread's error cannot be assigned.
      if (typeof error?.stack === 'string')
        Reflect.defineProperty(error, 'stack', { value: withSourceLocations(error.stack) });
    });
    this.on('message', (message: BrokerNotification) => {
      if (message.type === 'warning')
        Object.assign(message, { message: withSourceLocations(message.message) });
    });
  }

  run(data: BrokerThreadData): void {
    const { bell } = data.brokers.find(({ id }) => id === data.id) as BrokerThreadData['brokers'][number];
    this.#bell = [new Int32Array(data.memory.buffer), bell / 4];
    const ports = data.peers.map(([, port]) => port) as unknown as MessagePort[];
    this.postMessage({ ...data, maxOpenFiles: openFilesPerBroker(data.brokers.length) }, ports);
    // A prepared thread may have emitted 'online' before the caller listened, so the event is repeated.
    if (!starting.has(this)) process.nextTick(() => this.emit('online'));
  }

  /** Lets a thread that runs no broker end by itself. */
  discard(): void {
    this.postMessage(undefined);
  }

  override terminate(): Promise<number> {
    if (this.#bell === undefined) return super.terminate();
    closeBell(...this.#bell);
    // A thread exits only after its syncs have completed. Like a crash, its end is reported before that.
    this.#liveness.addEventListener('close', () => {
      if (this.#bell !== undefined) this.emit('error', new Error('the thread was terminated'));
    });
    return terminateSafely(() => super.terminate());
  }
}

function startBrokerWorker(script: string | URL, id: number): BrokerWorker {
  try {
    return new BrokerWorker(script, id);
  } catch (cause) {
    if (!isThreadLimitError(cause)) throw cause;
    throw new TidemarkError('BROKER_FAILED', `Broker ${id} cannot start. ${THREAD_LIMIT_REACHED}`, { cause });
  }
}

/**
 * The real environment: a worker thread for each broker, and the clock of the process. `script` is a file, or
 * the name of one of the package's scripts, and must call runBrokerThread(). With `isRef`, the threads keep
 * the process alive.
 */
export function processEnvironment(script: string | URL, isRef = true): ClusterEnvironment {
  findKernels();
  /** The threads that wait for a broker, by its id. */
  const prepared = new Map<number, BrokerWorker>();
  return {
    ...systemPlatform,
    sizes: {
      tailRingBytes: TAIL_RING_BYTES,
      requestChannelBytes: REQUEST_CHANNEL_BYTES,
      responseChannelBytes: RESPONSE_CHANNEL_BYTES,
    },
    newArena: () => new Arena(),
    diskSpaceAt: diskSpaceOf,
    connect: () => {
      const { port1, port2 } = new MessageChannel();
      return [port1, port2];
    },
    prepareThreads: (ids) => {
      // If a thread cannot be prepared or fails, startThread() starts another, whose error is reported.
      try {
        // Scarce address space goes to the shared memory first.
        for (const id of isAddressSpaceLimited ? [] : ids) {
          if (prepared.has(id)) continue;
          const forget = (): boolean => prepared.delete(id);
          prepared.set(id, new BrokerWorker(script, id).once('error', forget).once('exit', forget));
        }
      } catch {}
      return () => {
        for (const thread of prepared.values()) thread.discard();
        prepared.clear();
      };
    },
    startThread: (data) => {
      // Address space is needed for the threads that are starting, this one, and one of the pool, which starts later.
      requireAddressSpace(starting.size + 2);
      const thread = prepared.get(data.id) ?? startBrokerWorker(script, data.id);
      prepared.delete(data.id);
      thread.run(data);
      // This must wait for 'online', because the first listener for the thread's messages makes it keep the
      // process alive again.
      if (!isRef) thread.once('online', () => thread.unref());
      return thread;
    },
  };
}
