import { dirname, join } from 'node:path';
import { parentPort, workerData } from 'node:worker_threads';
import { useKernels } from '../../../native-free/kernels/index.ts';
import { closeBell, Sleeper } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import {
  HOT_WAIT_MS,
  MAX_CONCURRENT_SYNCS,
  MAX_THROTTLE_MS,
  SYNC_YIELD_INTERVAL_MS,
  YIELD_INTERVAL_MS,
} from '../common/limits.ts';
import { DiskError } from '../log/files/disk.ts';
import { brokerName } from '../log/files/file-names.ts';
import { MemoryDisk } from '../log/files/memory-disk.ts';
import { openChannel } from '../platform/channel.ts';
import { adoptClock, nowMs, systemClock, yieldToEventLoop } from '../platform/clock.ts';
import { diskSpaceOf } from '../platform/disk-space.ts';
import { FileDisk } from '../platform/file-disk.ts';
import { HeldLock } from '../platform/held-lock.ts';
import { prepareIoThread, useIoThreads } from '../platform/io-threads.ts';
import { findZstd } from '../platform/kept-files.ts';
import { leadsTo } from '../platform/open-directory.ts';
import { beforeThreadExit } from '../platform/thread-end.ts';
import { BackgroundClient } from '../pool/background-client.ts';
import { ArenaView } from '../shared/arena.ts';
import type { BrokerThreadData } from '../shared/control-messages.ts';
import { Heartbeat } from '../shared/heartbeat.ts';
import { Broker } from './broker.ts';
import { type ControlledThread, type ControlMessage, onControlMessage } from './broker-control.ts';
import type { BrokerEnvironment, ExtensionLoader } from './broker-services.ts';
import { Ticker } from './ticker.ts';

/**
 * Runs a broker in this worker thread until it is closed: iterates while there is work, and otherwise sleeps until its
 * bell rings. A pending wait on shared memory does not keep a thread alive, but the listener on the parent's port does.
 */
export async function runBrokerThread(loadExtension?: ExtensionLoader): Promise<void> {
  if (parentPort === null) throw new Error('a broker only runs in a worker thread of a cluster');
  const parent = parentPort;
  // An uncaught exception ends the thread.
  process.once('uncaughtExceptionMonitor', beforeThreadExit);
  // Deno drops messages while a port has no listener, so these are kept until the broker exists.
  const early: unknown[] = [];
  const keep = (message: unknown): unknown => early.push(message);
  const received = new Promise((resolve) => parent.on('message', keep).once('message', resolve));
  // Heartbeats, metrics and the tail ring hold times that other threads compare with their own.
  await adoptClock(workerData.clock);
  // The thread may have started before its broker was known. Undefined means that it is not needed after all.
  const data = (await received) as BrokerThreadData | undefined;
  if (data === undefined) return void parent.off('message', keep);
  // The brokers share the disk, so together they need no more threads than one.
  const releaseIoThreads = useIoThreads(() =>
    Math.ceil(MAX_CONCURRENT_SYNCS / (broker.peers.all.length + 1)),
  );
  if (data.logDir?.isTemporary === false) prepareIoThread();
  useKernels(data.module);
  findZstd();
  const background = new BackgroundClient((message) => parent.postMessage(message));
  const { logDir } = data;
  const lock = logDir?.lock && new HeldLock(logDir.lock);
  const addresses = data.brokers.find(({ id }) => id === data.id);
  if (addresses === undefined) throw new Error(`broker ${data.id} is missing from the list of brokers`);
  const { int32 } = new ArenaView(data.memory);
  const sleeper = new Sleeper(int32, addresses.bell / 4);
  // A terminated thread emits no 'exit', so its parent closes the bell.
  process.once('exit', () => closeBell(int32, addresses.bell / 4));
  let isWaking = false;

  /**
   * Wakes the loop only after the event loop has polled all sockets, so that one iteration serves them all.
   */
  function wake(): void {
    if (isWaking || !sleeper.isAsleep) return;
    isWaking = true;
    void yieldToEventLoop().then(() => {
      isWaking = false;
      sleeper.ring();
    });
  }

  const environment: BrokerEnvironment = {
    clock: systemClock,
    wake,
    newUuid: () => crypto.randomUUID(),
    openDisk: (directory) => {
      if (directory === undefined) return new MemoryDisk();
      const { path, root, isTemporary } = directory;
      return new FileDisk(path, { root, isPersistent: !isTemporary, requireLock: lock?.require });
    },
    openPeerDisk: ({ path }, id) => new FileDisk(join(dirname(path), brokerName(id))),
    freeBytesAt: (path) => diskSpaceOf(path).freeBytes,
    // Loaded lazily: most brokers never need it.
    openMetadata: async (cluster) =>
      (await import('./metadata-cache.ts')).ThreadMetadataCache.open(cluster, {
        clock: systemClock,
        openChannel,
      }),
    loadExtension,
  };
  const broker = new Broker(
    data,
    environment,
    (notification) => parent.postMessage(notification),
    background,
  );
  const heartbeat = new Heartbeat(broker.arena, data.heartbeat);
  let isClosing = false;
  let isLogDirLost = false;

  /** Open files stay writable after their directory was deleted, so nothing else would detect that soon. */
  function checkLogDir(): void {
    if (isLogDirLost || logDir === undefined) return;
    if (leadsTo(logDir.path, logDir.root ?? logDir.path) && lock?.renew() !== false) return;
    isLogDirLost = true;
    if (!isClosing) broker.logs.handleError(new DiskError('find', logDir.path, 'ENOENT'));
  }

  const ticker = new Ticker(systemClock, heartbeat, broker.metrics.loopDelays, () => {
    checkLogDir();
    return isClosing || broker.tick();
  });

  const thread: ControlledThread = {
    broker,
    heartbeat,
    reply: (reply) => parent.postMessage(reply),
    ring: () => sleeper.ring(),
    onClosing: () => {
      isClosing = true;
    },
    onClosed: () => {
      releaseIoThreads();
      // In Deno, this port has no close().
      (parent.close ?? parent.unref).call(parent);
    },
  };
  if (data.disk !== undefined) await broker.injectDiskFault(data.disk);
  const onMessage = (message: unknown): void => onControlMessage(thread, message as ControlMessage);
  parent.on('message', onMessage).off('message', keep);
  for (const message of early.splice(0).slice(1)) onMessage(message);

  const hasWork = (): boolean => isClosing || heartbeat.isPaused || broker.hasWork();

  /** Followers wake a throttled broker. If they do not, it continues without them after a while. */
  async function sleep(): Promise<void> {
    const timer = broker.isThrottled ? setTimeout(() => sleeper.ring(), MAX_THROTTLE_MS) : undefined;
    await sleeper.sleep(hasWork);
    clearTimeout(timer);
  }

  /** How long a busy broker runs before it yields to the event loop. */
  const sliceMs = (): number =>
    broker.isSyncing || broker.messages.hasSockets ? SYNC_YIELD_INTERVAL_MS : YIELD_INTERVAL_MS;

  let yieldedMs = nowMs();
  while (!isClosing) {
    ticker.markActive();
    if (heartbeat.isPaused) heartbeat.blockWhilePaused();
    while (broker.runOnce() && !heartbeat.isPaused && nowMs() - yieldedMs < sliceMs());
    if (nowMs() - yieldedMs > sliceMs()) {
      await yieldToEventLoop();
      yieldedMs = nowMs();
    } else if (
      broker.catchUp.isBusy ||
      broker.isSyncing ||
      broker.messages.hasSockets ||
      !sleeper.sleepSync(hasWork, HOT_WAIT_MS)
    ) {
      await sleep();
      yieldedMs = nowMs();
    }
  }
}
