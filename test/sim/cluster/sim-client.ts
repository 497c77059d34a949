import { ASLEEP, AWAKE } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import type { OutboundBatch } from '../../../src/engine/client/link.ts';
import { BrokerLink } from '../../../src/engine/client/local/broker-link.ts';
import { LocalSession } from '../../../src/engine/client/local/local-session.ts';
import type { ClientMetadata } from '../../../src/engine/client/session.ts';
import { type ErrorCode, TidemarkError } from '../../../src/engine/common/errors.ts';
import type { PartitionInfo } from '../../../src/engine/common/types.ts';
import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import { batchBytes, nextOffset } from '../../../src/engine/log/batch/record-batch.ts';
import { type ArenaView, createKernels } from '../../../src/engine/shared/arena.ts';
import type { ClientEndpoint, TopicInfo } from '../../../src/engine/shared/client-messages.ts';
import type { FetchResponse } from '../../../src/engine/shared/client-requests.ts';
import { MemoryPipe } from '../../../src/engine/shared/frame-pipe.ts';
import type { Dice } from '../dice.ts';
import { TOPIC } from './observer.ts';
import { Line } from './sim-port.ts';
import type { Strand } from './strand.ts';
import type { World } from './world.ts';

/** The timeout of a request. */
export const REQUEST_TIMEOUT_MS = 500;
const EXPIRY_MS = 100;
/** More than the header of a frame in a ring or a channel. */
const RING_FRAME_BYTES = 64;

/** The errors after which the scripted transactional clients try again. */
export const RETRIED: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'BROKER_FAILED',
  'KAFKA_STORAGE_ERROR',
  'LEADER_NOT_AVAILABLE',
  'NOT_ENOUGH_REPLICAS',
  'NOT_ENOUGH_REPLICAS_AFTER_APPEND',
  'NOT_LEADER_OR_FOLLOWER',
  'FENCED_LEADER_EPOCH',
  'REQUEST_TIMED_OUT',
  'UNKNOWN_LEADER_EPOCH',
  'UNKNOWN_TOPIC_OR_PARTITION',
]);

/** Shows each attempt to send a batch, and each response with records, to the checkers. */
class ObservedLink extends BrokerLink {
  client!: SimClient;

  override produce(batch: OutboundBatch): void {
    this.client.onAttempt?.(batch);
    super.produce(batch);
  }

  override fetch(...[request, onResponse, fail]: Parameters<BrokerLink['fetch']>): () => void {
    const { name: reader, world } = this.client;
    const { partitionId: partition, offset, epoch } = request;
    const requestedAtMs = world.nowMs;
    const observe = (response: FetchResponse): void => {
      const { error, bytes, from, to, hwm } = response;
      let last = from;
      for (let at = from; error === 'NONE' && at < to; at += batchBytes(bytes, at)) last = at;
      if (error === 'NONE' && from < to) {
        const fetched = {
          reader,
          partition,
          offset,
          nextOffset: nextOffset(bytes, last),
          hwm,
          requestedAtMs,
          epoch,
        };
        for (const observer of world.observers) observer.fetched?.(fetched);
      }
      onResponse(response);
    };
    return super.fetch(request, observe, fail);
  }
}

interface Linked {
  readonly incarnation: number;
  readonly link: BrokerLink;
}

/** A client's thread. Its links to the brokers are those of the product. */
export class SimClient {
  readonly name: string;
  readonly strand: Strand;
  readonly world: World;
  readonly dice: Dice;
  onAttempt: ((batch: OutboundBatch) => void) | undefined;
  readonly #links = new Map<number, Linked>();
  readonly #news: Line;
  /** The topics whose metadata the client receives. */
  readonly #follows: (topic: string) => boolean;
  readonly #topics = new Map<string, TopicInfo>();
  #session: LocalSession | undefined;
  #coordinator: Coordinator | undefined;
  #client = 0;
  #bell = 0;
  #arena: ArenaView | undefined;
  #kernels: ReturnType<typeof createKernels> | undefined;
  #isWaiting = false;

  constructor(
    name: string,
    world: World,
    dice: Dice,
    follows: (topic: string) => boolean = (topic) => topic === TOPIC,
  ) {
    this.name = name;
    this.world = world;
    this.dice = dice;
    this.#follows = follows;
    const { scheduler, plan } = world;
    this.#news = new Line(scheduler, dice.fork(), plan.newsMs, () => `main to ${name}`);
    this.strand = world.newClientThread(name);
    world.onUp((coordinator) => void this.#attach(coordinator));
    world.onPoll(() => this.#poll());
    this.strand.clock.every(EXPIRY_MS, () => this.#expire());
  }

  /** The partitions as this client knows them. They may have new leaders already. */
  partitions(topic = TOPIC): readonly PartitionInfo[] {
    return (this.#coordinator && this.#topics.get(topic)?.partitions) ?? [];
  }

  /** Whether this client knows of a partition whose disks have failed. It remembers that while the cluster is down. */
  get hasFailedPartition(): boolean {
    return this.#topics.get(TOPIC)?.partitions.some(({ failure }) => failure !== undefined) === true;
  }

  /** Whether this client knows of a partition with fewer replicas than min.insync.replicas. */
  get hasTooFewReplicas(): boolean {
    const minIsr = this.#topics.get(TOPIC)?.config['min.insync.replicas'];
    return typeof minIsr === 'number' && this.partitions().some(({ replicas }) => replicas.length < minIsr);
  }

  /** The id of a partition of the clients' topic, also while the cluster is down. */
  partitionId(partition: number): number {
    return (this.#topics.get(TOPIC) as TopicInfo).partitions[partition].id;
  }

  /**
   * Opens the session of the product's clients, on this thread's clock. It outlives the cluster's process, as that of
   * a process that shares a directory does.
   */
  openSession(rack?: string): LocalSession {
    const { world, strand } = this;
    const known = (name: string): TopicInfo | undefined => this.#topics.get(name);
    const metadata: ClientMetadata = {
      known,
      find: async (name) => known(name),
      provide: async (name) => known(name),
      names: async () => [...this.#topics.keys()],
      newProducerId: () =>
        new Promise((resolve, reject) => {
          // A process that ends never responds.
          strand.clock.schedule(REQUEST_TIMEOUT_MS, () => reject(lost('The coordinator has not responded.')));
          world.coordinator?.newProducerId().then(resolve, reject);
        }),
    };
    const session = new LocalSession(metadata, 60_000, rack, world.platformOf(strand));
    world.onClose(() => void session.close('client'));
    this.#session = session;
    return session;
  }

  link(broker: number): BrokerLink | undefined {
    return this.#links.get(broker)?.link;
  }

  async #attach(coordinator: Coordinator): Promise<void> {
    this.#fail();
    this.#coordinator = undefined;
    const attachment = await coordinator.attachments.attach().catch(() => undefined);
    if (this.world.coordinator !== coordinator) return;
    if (attachment === undefined) {
      this.strand.clock.schedule(EXPIRY_MS, () => {
        if (this.world.coordinator === coordinator) void this.#attach(coordinator);
      });
      return;
    }
    this.#coordinator = coordinator;
    this.#client = attachment.client;
    this.#bell = attachment.bell;
    this.#arena = coordinator.arena;
    this.#kernels = createKernels(coordinator.arena, attachment.workspace, coordinator.module);
    const isCurrent = (): boolean => this.world.coordinator === coordinator;
    coordinator.addListener({
      brokerEnded: (broker, incarnation) => {
        if (isCurrent()) this.#ended(broker, incarnation);
      },
      brokerHangs: (broker, incarnation) => {
        const linked = this.#links.get(broker);
        if (!isCurrent() || linked?.incarnation !== incarnation) return;
        linked.link.expire(Number.POSITIVE_INFINITY, () => lost(`Broker ${broker} hangs.`));
      },
      brokerStarted: (broker) => {
        if (isCurrent()) void this.#started(coordinator, broker);
      },
      clientDisconnected: () => undefined,
      topicsChanged: (changed) => {
        const known = changed.filter(({ name }) => this.#follows(name));
        if (known.length === 0) return;
        this.#news.send('news', () => {
          if (isCurrent())
            this.strand.run(() => {
              this.#learn(known);
            });
        });
      },
    });
    this.#topics.clear();
    this.#learn([...coordinator.topics.values()]);
    for (const endpoint of attachment.endpoints) this.#linkTo(endpoint);
    // Brokers may have started while this client was being attached.
    for (const { handle } of coordinator.brokers.alive) void this.#started(coordinator, handle.id);
    this.#schedulePump(0);
  }

  #learn(topics: readonly TopicInfo[]): void {
    const { ringBytes, channelBytes } = this.world.plan;
    // Simulated rings and channels are smaller than the batches that a topic allows by default.
    const limit = { 'max.message.bytes': Math.min(ringBytes, channelBytes) / 4 - RING_FRAME_BYTES };
    for (const topic of topics)
      this.#topics.set(topic.name, { ...topic, config: { ...topic.config, ...limit } });
    this.#session?.topicsChanged();
  }

  async #started(coordinator: Coordinator, broker: number): Promise<void> {
    const endpoint = await coordinator.attachments.link(this.#client, broker).catch(() => undefined);
    if (endpoint !== undefined && this.world.coordinator === coordinator) this.#linkTo(endpoint);
  }

  #linkTo({ broker, incarnation, addresses }: ClientEndpoint): void {
    if ((this.#links.get(broker)?.incarnation ?? 0) >= incarnation) return;
    const arena = this.#arena as ArenaView;
    const now = (): number => this.world.nowMs;
    const kernels = this.#kernels as ReturnType<typeof createKernels>;
    const link = new ObservedLink(broker, new MemoryPipe(arena, addresses, 'client'), kernels, now);
    link.client = this;
    this.#unlink(broker, `Broker ${broker} has restarted.`);
    this.#links.set(broker, { incarnation, link });
    this.#session?.addLink(link, `${broker}`);
  }

  #ended(broker: number, incarnation: number): void {
    const linked = this.#links.get(broker);
    if (linked === undefined || linked.incarnation > incarnation) return;
    this.#unlink(broker, `Broker ${broker} has ended.`);
  }

  /** Fails all requests, because the process has ended. */
  #fail(): void {
    for (const broker of [...this.#links.keys()]) this.#unlink(broker, 'The process has ended.');
  }

  #unlink(broker: number, reason: string): void {
    const link = this.#links.get(broker)?.link;
    this.#links.delete(broker);
    this.#session?.dropLink(broker);
    link?.fail(lost(reason));
  }

  #expire(): void {
    if (this.world.coordinator === undefined) {
      this.#coordinator = undefined;
      this.#fail();
    }
    // A session times out its own requests.
    if (this.#session !== undefined) return;
    const late = (): TidemarkError =>
      new TidemarkError('REQUEST_TIMED_OUT', 'The broker did not respond in time.');
    for (const { link } of this.#links.values()) link.expire(this.world.nowMs, late);
  }

  #poll(): void {
    const coordinator = this.#coordinator;
    if (this.#isWaiting || coordinator === undefined || this.world.coordinator !== coordinator) return;
    if (Atomics.load(coordinator.arena.int32, this.#bell / 4) === AWAKE)
      this.#schedulePump(this.dice.between(...this.world.plan.wakeMs));
  }

  #schedulePump(delayMs: number): void {
    if (this.#isWaiting) return;
    this.#isWaiting = true;
    this.strand.after(delayMs, 'client', 'reads responses', () => this.#pump());
  }

  #pump(): void {
    this.#isWaiting = false;
    const coordinator = this.#coordinator;
    if (coordinator === undefined || this.world.coordinator !== coordinator) return;
    for (const { link } of [...this.#links.values()]) link.pump();
    Atomics.store(coordinator.arena.int32, this.#bell / 4, ASLEEP);
    for (const { link } of this.#links.values())
      if (link.hasWork()) {
        this.#schedulePump(this.dice.between(...this.world.plan.iterationMs));
        return;
      }
  }
}

function lost(message: string): TidemarkError {
  return new TidemarkError('BROKER_FAILED', message);
}
