import type { ReplicaBytes } from '../common/types.ts';
import { batchBytes, copyOf, nextOffset } from '../log/batch/record-batch.ts';
import { unstamp } from '../log/batch/stamp.ts';
import { CorruptSegmentError } from '../log/segments/segment.ts';
import type { TaskReply } from '../pool/background-client.ts';
import type { ControlReply, ControlRequest } from '../shared/control-messages.ts';
import { MemoryPipe } from '../shared/frame-pipe.ts';
import type { Heartbeat } from '../shared/heartbeat.ts';
import { type BrokerMeasurements, packReplicas } from '../shared/measurements.ts';
import { findRecords } from './api/fetch.ts';
import type { Broker } from './broker.ts';
import { ClientLink } from './client-link.ts';
import { BackupLinkError } from './storage/backup-links.ts';

export interface ControlMessage {
  readonly sequence: number;
  readonly request: ControlRequest;
}

/** What control requests need from the broker's thread. */
export interface ControlledThread {
  readonly broker: Broker;
  readonly heartbeat: Heartbeat;
  reply(reply: ControlReply): void;
  /** Wakes the broker loop. */
  wake(): void;
  /** Stops the broker loop. */
  onClosing(): void;
  /** Lets the thread exit. */
  onClosed(): void;
}

/** Handles a message from the main thread: a control request, or the result of a task in the pool. */
export function onControlMessage(thread: ControlledThread, message: ControlMessage | TaskReply): void {
  if ('task' in message) thread.broker.background?.handleReply(message);
  else void respond(thread, message);
}

async function respond(thread: ControlledThread, { sequence, request }: ControlMessage): Promise<void> {
  let reply: ControlReply;
  try {
    reply = { sequence, value: await handle(thread, request) };
  } catch (error) {
    reply = { sequence, error: (error as Error).message, code: codeOf(error) };
  }
  thread.reply(reply);
  thread.wake();
  if (request.type === 'close') thread.onClosed();
}

function handle({ broker, heartbeat, onClosing, wake }: ControlledThread, request: ControlRequest): unknown {
  switch (request.type) {
    case 'partitions':
      return broker.assign(request.partitions, request.chunks, request.isComplete);
    case 'transfer-leadership':
      return broker.transferLeadership(request.partitions);
    case 'leader-and-isr':
      return broker.applyLeaderAndIsr(request.partitions);
    case 'lead':
      return broker.lead(request.assignments);
    case 'admit':
      return broker.admit(request.partition, request.epoch, request.follower);
    case 'peer-joined':
      return broker.addPeer(request.addresses, request.port);
    case 'peer-left':
      return broker.removePeer(request.broker);
    case 'scrub':
      return broker.logManager.maintenance.scrubSoon(request.partition);
    case 'delete-records':
      return broker.deleteRecords(request.partition, request.offset, request.timeoutMs);
    case 'prepare-backup-point':
      return broker.prepareBackupPoint(request.directory, request.marker, request.partitions);
    case 'take-backup-point':
      return broker.takeBackupPoint();
    case 'extension':
      return broker.messages.loadExtension().then((extension) => extension?.control(request.request));
    case 'remove':
      return broker.remove(request.partitions, request.haveMoved === true);
    case 'add':
      return broker.add(request.partitions);
    case 'discard':
      return broker.discard(request.logs);
    case 'configure':
      return broker.configure(request.partitions, request.config);
    case 'listen':
      return broker.messages.listen(request.address);
    case 'listen-for-processes':
      return broker.messages.listenForProcesses(request.path, request.secret);
    case 'renew-keys':
      return broker.messages.renewKeys(request.tls);
    case 'endpoints':
      return broker.messages.advertise(request.endpoints);
    case 'attach':
      return broker.attach(
        new ClientLink(broker, request.client, new MemoryPipe(broker.arena, request.addresses, 'broker')),
      );
    case 'detach':
      return broker.leave(request.client);
    case 'inspect':
      return inspectReplica(broker, request.partition, request.offset, request.maxBytes);
    case 'measure':
      return measure(broker, process.memoryUsage());
    case 'measure-replicas':
      return measureReplicas(broker);
    case 'find-records':
      return findRecords(broker, request.positions);
    case 'metadata':
      return heartbeat.storeMetadata(request.offset);
    case 'inject-disk-fault':
      return broker.injectDiskFault(request.condition);
    case 'close':
      onClosing();
      wake();
      return broker.close();
  }
}

function codeOf(error: unknown): ControlReply['code'] {
  if (error instanceof CorruptSegmentError) return 'CORRUPT_MESSAGE';
  return error instanceof BackupLinkError ? 'KAFKA_STORAGE_ERROR' : undefined;
}

/** Collects the measurements that are not in shared memory. */
export async function measure(broker: Broker, memory: NodeJS.MemoryUsage): Promise<BrokerMeasurements> {
  const { metrics, messages } = broker;
  const extension = messages.leadsManagedLog ? await messages.loadExtension() : messages.extension;
  return {
    futureTimestampTopics: broker.logManager.futureTimestampTopics,
    replicas: measureReplicas(broker),
    requests: metrics.requests.read(),
    loopDelays: metrics.loopDelays.snapshot(),
    heapBytes: memory.heapUsed,
    bufferBytes: memory.external,
    ...(await extension?.measure()),
  };
}

function measureReplicas({ heldReplicas }: Broker): Float64Array {
  const held = [...heldReplicas];
  return packReplicas(held.map(({ id, log, traffic }) => ({ id, logBytes: log.bytes, ...traffic })));
}

/** Returns a replica's offsets and a copy of its batches, so that the caller can compare replicas with each other. */
export function inspectReplica(
  broker: Broker,
  partition: number,
  offset: number,
  maxBytes: number,
): ReplicaBytes {
  const replica = broker.replicas[partition];
  if (replica === undefined) throw new Error(`broker ${broker.id} has no replica of partition ${partition}`);
  const { logStart, leo, written } = replica.log;
  broker.refreshHwm(replica);
  const from = Math.max(offset, logStart);
  let bytes: Uint8Array;
  try {
    const extent = replica.log.read(from, maxBytes, written);
    bytes = copyOf(extent === undefined ? [] : [extent]);
  } catch (error) {
    broker.handleReadError(replica, error);
    throw error;
  }
  unstamp(bytes, 0, bytes.length, replica.log.stampSeed);
  let next = from;
  for (let at = 0; at < bytes.length; at += batchBytes(bytes, at)) next = nextOffset(bytes, at);
  return { logStart, leo, hwm: replica.hwm, bytes, nextOffset: next };
}
