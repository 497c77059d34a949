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
import { loadKernels, workerArgumentsOf } from '../platform/file-cache.ts';
import {
  isAddressSpaceLimited,
  isThreadLimitError,
  oldSpaceFlagBytes,
  requireAddressSpace,
  THREAD_LIMIT_REACHED,
} from '../platform/process-limits.ts';
import { systemPlatform } from '../platform/system.ts';
import { afterThreadExit, beforeThreadExit, terminateSafely, watchThreads } from '../platform/thread-end.ts';
import { profileFlags, withoutPreloads } from '../platform/thread-flags.ts';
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
 * Rewrites a stack trace to point to the source files instead of the broker's minified bundle. The source map is parsed
 * on first use. With --enable-source-maps, every broker would have to parse it at startup.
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
  /**
   * The bell that wakes the broker. It is set by run(), and cleared when the thread exits, because the broker's next
   * thread reuses the same bell.
   */
  #bell: readonly [int32: Int32Array, index: number] | undefined;
  /** A port that closes as soon as the thread stops running JavaScript, which can be long before its 'exit' event. */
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
      typeof script === 'string' ? workerArgumentsOf(script, options) : [script, options];
    super(source, workerOptions);
    this.#liveness = port1;
    this.clockAdopted = serveClock(clockServer);
    // An exiting process terminates its threads, so it must call beforeThreadExit() first (see thread-end.ts). This is
    // skipped if the cluster itself runs in a worker thread: the process outlives that thread, and nothing would make
    // the matching call of afterThreadExit().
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

  /** Tells a prepared thread that it is not needed, so that it exits. */
  discard(): void {
    // Deno would deliver undefined as null.
    this.postMessage(null);
  }

  override terminate(): Promise<number> {
    if (this.#bell === undefined) return super.terminate();
    closeBell(...this.#bell);
    // The 'exit' event comes only after the thread's pending syncs have completed. Emit 'error' as soon as its
    // JavaScript stops, as a crash does, so that the failover does not wait for the disk.
    this.#liveness.addEventListener('close', () => {
      if (this.#bell !== undefined) this.emit('error', new Error('the thread was terminated'));
    });
    return terminateSafely(() => super.terminate());
  }
}

function startBrokerWorker(script: string | URL, id: number): BrokerWorker {
  try {
    return withoutPreloads(() => new BrokerWorker(script, id));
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
  loadKernels();
  /** The threads that were started early and wait for run(), by broker id. */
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
    watchThreads,
    connect: () => {
      const { port1, port2 } = new MessageChannel();
      return [port1, port2];
    },
    prepareThreads: (ids) => {
      // Errors are ignored here. If a prepared thread is missing, startThread() starts a new one, and reports any
      // error.
      try {
        // If the address space is limited, prepare no threads, so that the shared memory is reserved first.
        for (const id of isAddressSpaceLimited ? [] : ids) {
          if (prepared.has(id)) continue;
          const forget = (): boolean => prepared.delete(id);
          prepared.set(id, startBrokerWorker(script, id).once('error', forget).once('exit', forget));
        }
      } catch {}
      return () => {
        for (const thread of prepared.values()) thread.discard();
        prepared.clear();
      };
    },
    startThread: (data) => {
      // Require space for the threads that are starting, plus two: this broker's thread, and a later thread of the
      // pool.
      requireAddressSpace(starting.size + 2);
      const thread = prepared.get(data.id) ?? startBrokerWorker(script, data.id);
      prepared.delete(data.id);
      thread.run(data);
      // unref() has to wait for 'online'. The caller adds the first 'message' listener before then, which would undo
      // it.
      if (!isRef) thread.once('online', () => thread.unref());
      return thread;
    },
  };
}
