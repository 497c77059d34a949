import type { ClientConnection } from '../../engine/broker/api/log-services.ts';
import { type BrokerServices, CONNECTION_NUMBERS } from '../../engine/broker/broker-services.ts';
import { errorNumber, TidemarkError } from '../../engine/common/errors.ts';
import { InFlight } from '../../engine/common/in-flight.ts';
import type { Replica } from '../../engine/core/replication/replica.ts';
import { handler, type RequestClient, type RequestHandler } from '../../rpc/broker/context.ts';
import type { Permissions } from '../../rpc/broker/permissions.ts';
import type { Api } from '../../rpc/protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../../rpc/protocol/schema/types.ts';
import { isQueue, QUEUE_FORMAT } from '../core/topic-policy.ts';
import { MAX_LOADED_SHARE } from '../limits.ts';
import { alterQueue, pollJobs, readQueue, sendJobs, settleJobs, watchJobs } from '../protocol/requests.ts';
import { JobLimit } from './job-limit.ts';
import { MAX_MESSAGE_LENGTH, PartitionQueue, type QueueLoop, type Respond } from './partition-queue.ts';
import { type Slice, startSlice } from './task-runner.ts';

/**
 * Serves the queues that this broker leads, as a part of the broker loop. A queue is loaded as soon as the broker
 * becomes its leader, because schedules, delays and retention must work even if no request arrives.
 */
export class QueueCoordinator implements ClientConnection, QueueLoop {
  /** This object's connection number in the broker loop. `firstOfExtension` itself is taken by the TCP listener. */
  readonly client = CONNECTION_NUMBERS.firstOfExtension - 1;
  readonly broker: BrokerServices;
  readonly limit: JobLimit;
  readonly isStale: QueueLoop['isStale'];
  readonly #startSlice: () => Slice;
  #requestSlice: Slice | undefined;
  readonly #queues = new Map<Replica, PartitionQueue>();
  /**
   * The queues that were unloaded because they did not fit into the heap. `share` is the fraction of the job limit that
   * a queue used at that moment. The queue is loaded again once that much is free.
   */
  readonly #unloaded = new Map<Replica, { epoch: number; share: number; message: string }>();
  readonly #woken = new InFlight<PartitionQueue>();
  /** The steady clock's `aheadMs` at the last tick. A different value means that the wall clock has jumped. */
  #aheadMs = 0;

  /** `slices` starts a time slice. Simulations replace it, because their clock does not advance during a task. */
  constructor(
    broker: BrokerServices,
    heapBytes: number,
    isStale: QueueLoop['isStale'],
    slices = () => startSlice(broker.clock),
  ) {
    this.#startSlice = slices;
    this.broker = broker;
    this.limit = new JobLimit(broker.id, heapBytes, this.#queues);
    this.isStale = isStale;
  }

  handlers(): RequestHandler[] {
    return [
      this.#handler(sendJobs, (queue, request, _, respond) => queue.send(request, respond)),
      this.#handler(alterQueue, (queue, request, _, ...rest) => queue.alter(request, ...rest)),
      this.#handler(readQueue, (queue, request, _, respond) => queue.read(request, respond)),
      this.#handler(settleJobs, (queue, ...rest) => queue.settle(...rest)),
      this.#handler(pollJobs, (queue, request, client, respond) => queue.poll(request, client, respond)),
      this.#handler(watchJobs, (queue, request, client, respond) => queue.watch(request, client, respond)),
    ];
  }

  /**
   * Loads and drops queues, and divides the memory for evictable jobs among them. Call it regularly, and when the
   * leadership of a queue's partition may have changed.
   */
  tick(): boolean {
    const { aheadMs } = this.broker.steadyClock;
    // Jobs and schedules follow the wall clock, so the timers of their queues are wrong after it has jumped.
    if (aheadMs !== this.#aheadMs) for (const queue of this.#queues.values()) queue.wake();
    this.#aheadMs = aheadMs;
    for (const [replica, queue] of this.#queues) {
      // A queue with a corrupt log stays in the map, so that only a request loads it again, and not every tick.
      const isBroken = queue.error?.code === 'CORRUPT_MESSAGE' && replica.isLeader;
      if (queue.error !== undefined && !isBroken) this.#queues.delete(replica);
    }
    for (const [replica, { epoch, share }] of this.#unloaded)
      if (!replica.leadsIn(epoch) || this.limit.usedShare + share <= MAX_LOADED_SHARE)
        this.#unloaded.delete(replica);
    const maxEvictableSize = this.limit.maxEvictableSize();
    for (const queue of this.#queues.values()) queue.limitEvictable(maxEvictableSize);
    for (const { severity, message } of this.problems()) this.broker.warn(`heap ${severity}`, message);
    for (const replica of this.broker.heldReplicas)
      if (replica.isLeader && isQueue(replica.config) && !this.#queues.has(replica)) this.#queueOf(replica);
    return this.hasWork();
  }

  async measure() {
    this.tick();
    const measured = Array.from(this.#queues, async ([{ info }, queue]) => {
      const counts = await queue.measure();
      return counts === undefined ? [] : [{ topic: info.topic, ...counts }];
    });
    return (await Promise.all(measured)).flat();
  }

  *problems() {
    for (const { message } of this.#unloaded.values()) yield { severity: 'critical', message } as const;
    const message = this.limit.warning();
    if (message !== undefined) yield { severity: 'major', message } as const;
  }

  unloadLargestIfOverfull(): void {
    if (this.limit.usedShare <= MAX_LOADED_SHARE) return;
    const [replica, queue] = this.#largest;
    const message = `The jobs of the queue '${replica.info.topic}' do not fit into its broker's heap. Its files are untouched. Start the host with a larger --max-old-space-size.`;
    this.#unloaded.set(replica, { epoch: replica.info.epoch, share: queue.size / this.limit.jobs, message });
    queue.close('QUEUE_FULL', message);
    this.#queues.delete(replica);
  }

  get #largest(): [Replica, PartitionQueue] {
    return [...this.#queues].reduce((one, other) => (other[1].size > one[1].size ? other : one));
  }

  onClientClosed(client: string): void {
    for (const queue of this.#queues.values()) queue.onClientClosed(client);
  }

  schedule(queue: PartitionQueue): void {
    this.#woken.add(queue);
    this.broker.wake();
  }

  requestSlice(): Slice {
    this.#requestSlice ??= this.#startSlice();
    return this.#requestSlice;
  }

  hasWork(): boolean {
    return this.#woken.size > 0;
  }

  serve(): boolean {
    if (this.#woken.size === 0) return false;
    const isOver = this.#startSlice();
    // All queues share one time slice. If it runs out, the remaining queues run first in the next slice.
    for (const queue of [...this.#woken]) {
      this.#woken.delete(queue);
      queue.run(isOver);
      if (isOver()) break;
    }
    if (this.#woken.size > 0) this.broker.wake();
    return true;
  }

  /**
   * Called at the end of each iteration of the broker loop. There is nothing to send here, because responses go through
   * the clients' own connections.
   */
  flush(): void {
    this.#requestSlice = undefined;
  }

  close(): void {
    for (const queue of this.#queues.values()) queue.close('NOT_LEADER_OR_FOLLOWER');
  }

  #handler<Q extends Fields, A extends Fields>(
    api: Api<Q, A>,
    serve: (
      queue: PartitionQueue,
      request: Message<Q>,
      client: RequestClient,
      respond: Respond<object>,
      permissions: Permissions | undefined,
    ) => void,
  ): RequestHandler {
    return handler(api, ({ client, permissions }, request, send) => {
      const respond: Respond<object> = (response) => {
        const fields =
          response instanceof TidemarkError
            ? {
                errorCode: errorNumber(response.code),
                errorMessage: response.message.slice(0, MAX_MESSAGE_LENGTH),
              }
            : response;
        send(fields as Partially<Message<A>>);
      };
      const queue = this.#queueOf(this.broker.replicaOf(request.topic as string, 0));
      if (queue instanceof TidemarkError) respond(queue);
      else serve(queue, request, client, respond, permissions);
    });
  }

  /** Returns the queue of a replica, or why this broker cannot serve it. */
  #queueOf(replica: Replica | undefined): PartitionQueue | TidemarkError {
    const known = replica && this.#queues.get(replica);
    if (known !== undefined && known.error === undefined) return known;
    if (replica?.isLeader !== true)
      return new TidemarkError('NOT_LEADER_OR_FOLLOWER', 'The broker does not lead the queue.');
    if (replica.state !== 'online')
      return new TidemarkError(
        'KAFKA_STORAGE_ERROR',
        "The queue's leader has gone offline, because it cannot use its files. Its host reports the reason.",
      );
    const { config, info } = replica;
    if (!isQueue(config))
      return new TidemarkError(
        'INVALID_ARGUMENT',
        `The topic '${info.topic}' is not a queue: its records are retained for consumers. Choose another name. If a producer has created it for jobs, make it a queue: admin.alterTopicConfig('${info.topic}', { set: { 'cleanup.policy': 'queue' } }).`,
      );
    if (config['queue.format'] !== QUEUE_FORMAT)
      return new TidemarkError(
        'UNSUPPORTED',
        `The queue '${info.topic}' was written by another version of Tidemark, in a format that this one cannot read. Its files are untouched. Process its jobs with that version, then delete it with \`npx tidemark topics delete ${info.topic}\`, or choose another name.`,
      );
    const unloaded = this.#unloaded.get(replica);
    if (unloaded !== undefined) return new TidemarkError('QUEUE_FULL', unloaded.message);
    const queue = new PartitionQueue(this, replica);
    this.#queues.set(replica, queue);
    return queue;
  }
}
