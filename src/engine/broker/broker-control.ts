import { isQueue } from '../common/config.ts';
import type { ReplicaBytes } from '../common/types.ts';
import { batchBytes, copyOf, nextOffset } from '../log/batch/record-batch.ts';
import { CorruptSegmentError } from '../log/segments/segment.ts';
import type { BackgroundClient, TaskReply } from '../pool/background-client.ts';
import type { ControlReply, ControlRequest } from '../shared/control-messages.ts';
import { MemoryPipe } from '../shared/frame-pipe.ts';
import type { Heartbeat } from '../shared/heartbeat.ts';
import { type BrokerMeasurements, packReplicas, UNUSED_LIMITS } from '../shared/measurements.ts';
import type { Broker } from './broker.ts';
import { ClientLink } from './client-link.ts';

interface Control {
  readonly sequence: number;
  readonly request: ControlRequest;
}

/** What the control requests need from the broker's thread. */
export interface ControlledThread {
  readonly broker: Broker;
  readonly heartbeat: Heartbeat;
  readonly background: BackgroundClient | undefined;
  reply(reply: ControlReply): void;
  /** Wakes the thread for a pass. */
  ring(): void;
  /** Ends the passes. */
  closing(): void;
  /** The broker is closed: the thread may end. */
  closed(): void;
}

/** Performs the requests of the main thread, and answers each of them. */
export class BrokerControl {
  readonly #thread: ControlledThread;

  constructor(thread: ControlledThread) {
    this.#thread = thread;
  }

  take(message: Control | TaskReply): void {
    if ('task' in message) this.#thread.background?.handleReply(message);
    else void this.#answer(message);
  }

  async #answer({ sequence, request }: Control): Promise<void> {
    const { reply, ring, closed } = this.#thread;
    let answer: ControlReply;
    try {
      answer = { sequence, value: await this.#perform(request) };
    } catch (error) {
      const code = error instanceof CorruptSegmentError ? 'CORRUPT_MESSAGE' : undefined;
      answer = { sequence, error: (error as Error).message, code };
    }
    reply(answer);
    ring();
    if (request.type === 'close') closed();
  }

  #perform(request: ControlRequest): unknown {
    const { broker, heartbeat, closing, ring } = this.#thread;
    switch (request.type) {
      case 'partitions':
        return broker.assign(request.partitions, request.chunks, request.areAll);
      case 'hand-over':
        return broker.handOver(request.partitions);
      case 'reform':
        return broker.reform(request.partitions);
      case 'lead':
        broker.lead(request.assignments);
        return undefined;
      case 'admit':
        return broker.admit(request.partition, request.epoch, request.follower);
      case 'peer-joined':
        broker.peerJoined(request.addresses, request.port);
        return undefined;
      case 'peer-left':
        broker.peerLeft(request.broker);
        return undefined;
      case 'heal':
        return broker.heal(request.partition);
      case 'delete-records':
        return broker.deleteRecords(request.partition, request.offset, request.timeoutMs);
      case 'remove':
        return broker.remove(request.partitions, request.haveMoved === true);
      case 'add':
        return broker.add(request.partitions);
      case 'discard':
        return broker.discard(request.directories);
      case 'configure':
        return broker.configure(request.partitions, request.config);
      case 'listen':
        return broker.messages.listen(request.address);
      case 'listen-for-processes':
        return broker.messages.listenForProcesses(request.path, request.secret);
      case 'renew-keys':
        broker.messages.renewKeys(request.tls);
        return undefined;
      case 'endpoints':
        broker.messages.advertise(request.endpoints);
        return undefined;
      case 'attach':
        broker.attach(
          new ClientLink(broker, request.client, new MemoryPipe(broker.arena, request.addresses, 'broker')),
        );
        return undefined;
      case 'detach':
        broker.detach(request.client);
        return undefined;
      case 'inspect':
        return inspectReplica(broker, request.partition, request.offset, request.maxBytes);
      case 'measure':
        return measure(broker, process.memoryUsage());
      case 'metadata':
        heartbeat.storeMetadata(request.offset);
        return undefined;
      case 'inject-disk-fault':
        return broker.injectDiskFault(request.condition);
      case 'close':
        closing();
        ring();
        return broker.close();
    }
  }
}

/** Collects the measurements that only this thread has in memory. */
export async function measure(broker: Broker, memory: NodeJS.MemoryUsage): Promise<BrokerMeasurements> {
  const { metrics, messages } = broker;
  const held = broker.replicas.filter((replica) => replica !== undefined);
  // Jobs have to be counted even if no worker has asked this leader for any yet.
  const leadsQueue = held.some(({ isLeader, config }) => isLeader && isQueue(config));
  const extension = leadsQueue ? await messages.prepare() : messages.extension;
  return {
    replicas: packReplicas(held.map(({ id, log, traffic }) => ({ id, logBytes: log.bytes, ...traffic }))),
    requests: metrics.requests.read(),
    loopDelays: metrics.loopDelays.snapshot(),
    heapBytes: memory.heapUsed,
    bufferBytes: memory.external,
    ...((await extension?.measure()) ?? { groups: [], queues: [], limits: UNUSED_LIMITS }),
  };
}

/** Reads a replica's raw batches, to compare them with its leader's. */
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
    broker.readFailed(replica, error);
    throw error;
  }
  let next = from;
  for (let at = 0; at < bytes.length; at += batchBytes(bytes, at)) next = nextOffset(bytes, at);
  return { logStart, leo, hwm: replica.hwm, bytes, nextOffset: next };
}
