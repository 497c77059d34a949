import type { Kernels } from '../../../../native-free/kernels/index.ts';
import { ringBell, Sleeper } from '../../../../native-free/sharedarraybuffer-utils/index.ts';
import { TidemarkError } from '../../common/errors.ts';
import { MAX_IN_FLIGHT_BATCHES, YIELD_INTERVAL_MS } from '../../common/limits.ts';
import { coordinatorPartition, OFFSETS_TOPIC, TRANSACTIONS_TOPIC } from '../../core/coordinator-partition.ts';
import { nowMs, yieldToEventLoop } from '../../platform/clock.ts';
import { type ArenaView, kernelsOver } from '../../shared/arena.ts';
import type { Attachment, ClientEndpoint } from '../../shared/client-messages.ts';
import { MemoryPipe } from '../../shared/frame-pipe.ts';
import { requireLeader } from '../common-errors.ts';
import type { Link, RequestLink } from '../link.ts';
import { type ClientMetadata, type CoordinatedKind, Session } from '../session.ts';
import { BrokerLink } from './broker-link.ts';

/** What the clients in all threads of the cluster's process have in common. */
export interface ThreadSettings {
  readonly deliveryTimeoutMs: number;
}

/** What a session needs to reach brokers in its own process. */
interface SharedMemory {
  readonly arena: ArenaView;
  readonly kernels: Kernels;
  readonly bell: number;
  /** Resolves when the loop that takes the answers has ended. */
  readonly ended: Promise<void>;
}

interface Linked {
  readonly link: BrokerLink;
  readonly rack: string | null;
  /** Ends the sentence about a request that was not answered in time. */
  readonly advice: string;
}

/**
 * The connection of a client on the cluster's machine. In the cluster's process its links are shared memory: one
 * loop takes the answers of all of them, and sleeps on one bell. In other processes they are sockets, until that
 * process becomes the host.
 */
export class LocalSession extends Session {
  readonly settings: ThreadSettings;
  readonly metadata: ClientMetadata;
  readonly #linked = new Map<number, Linked>();
  /** Maps each broker to the incarnation that its link in shared memory belongs to. */
  readonly #incarnations = new Map<number, number>();
  #memory: SharedMemory | undefined;

  constructor(metadata: ClientMetadata, { deliveryTimeoutMs }: ThreadSettings, rack?: string) {
    super(deliveryTimeoutMs, rack);
    this.settings = { deliveryTimeoutMs };
    this.metadata = metadata;
  }

  /** Links the session to brokers in this process. Call it once. */
  useMemory(arena: ArenaView, module: WebAssembly.Module, attachment: Attachment): void {
    const kernels = kernelsOver(arena, attachment.workspace, module);
    const bell = attachment.bell / 4;
    const ended = this.#run(new Sleeper(arena.int32, bell)).catch((cause) => this.#broken(cause));
    this.#memory = { arena, kernels, bell, ended };
    for (const endpoint of attachment.endpoints) this.brokerStarted(endpoint);
  }

  get batchesInFlightMax(): number {
    return MAX_IN_FLIGHT_BATCHES;
  }

  link(broker: number): Link | undefined {
    return this.#linked.get(broker)?.link;
  }

  rackOf(broker: number): string | null {
    return this.#linked.get(broker)?.rack ?? null;
  }

  /** The broker that leads the partition which stores the group or the transactional id. */
  async coordinatorOf(
    key: string,
    _hasFailed = false,
    kind: CoordinatedKind = 'group',
  ): Promise<RequestLink> {
    const { metadata } = this;
    const name = kind === 'group' ? OFFSETS_TOPIC : TRANSACTIONS_TOPIC;
    const topic = metadata.known(name) ?? (await metadata.provide(name));
    if (topic === undefined)
      throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', `The topic '${name}' does not exist yet.`);
    const info = topic.partitions[coordinatorPartition(key, topic.partitions.length)];
    requireLeader(info);
    const link = this.requireLink(info.leader) as BrokerLink;
    return { request: (api, request, options) => link.request(api, request, options, info.id) };
  }

  async coordinators(): Promise<readonly RequestLink[]> {
    const { metadata } = this;
    const topic = metadata.known(OFFSETS_TOPIC) ?? (await metadata.find(OFFSETS_TOPIC));
    const leaders = new Set<number>();
    for (const info of topic?.partitions ?? []) {
      requireLeader(info);
      leaders.add(info.leader);
    }
    return Array.from(leaders, (leader) => this.requireLink(leader));
  }

  /** Opens a link in shared memory to a broker that has started. */
  brokerStarted({ broker, incarnation, rack, addresses }: ClientEndpoint): void {
    if (this.#memory === undefined || (this.#incarnations.get(broker) ?? 0) >= incarnation) return;
    const { arena, kernels } = this.#memory;
    this.#incarnations.set(broker, incarnation);
    if (this.isOpen)
      this.addLink(new BrokerLink(broker, new MemoryPipe(arena, addresses, 'client'), kernels, nowMs), rack);
  }

  /** Ends the link to a broker that has ended. From here on the memory of the link is not used any more. */
  brokerEnded(broker: number, incarnation: number, cause: unknown): void {
    if ((this.#incarnations.get(broker) ?? 0) > incarnation) return;
    this.#incarnations.set(broker, incarnation);
    this.dropLink(broker, cause);
  }

  brokerHangs(broker: number, incarnation: number, cause: unknown): void {
    if (this.#incarnations.get(broker) === incarnation) this.giveUpOn(broker, cause);
  }

  addLink(link: BrokerLink, rack: string | null, advice = ''): void {
    if (!this.isOpen) return;
    this.#linked.set(link.broker, { link, rack, advice });
    this.retries.resumeAll();
  }

  dropLink(broker: number, cause?: unknown): void {
    const link = this.#linked.get(broker)?.link;
    this.#linked.delete(broker);
    link?.fail(new TidemarkError('BROKER_FAILED', `Broker ${broker} has stopped.`, { cause }));
  }

  /** Fails the requests that a hanging broker has not answered. The link stays: the broker may go on. */
  giveUpOn(broker: number, cause: unknown): void {
    const error = new TidemarkError('BROKER_FAILED', `Broker ${broker} does not answer.`, { cause });
    this.#linked.get(broker)?.link.expire(Number.POSITIVE_INFINITY, () => error);
  }

  /** Takes the answers that have arrived on the socket of a link. */
  pump(link: BrokerLink): void {
    try {
      link.pump();
    } catch (cause) {
      this.#broken(cause);
    }
    this.rest();
  }

  override release(): void {
    super.release();
    // With shared memory, the loop does this.
    if (this.#memory === undefined) this.rest();
  }

  protected get outstanding(): number {
    let outstanding = 0;
    for (const { link } of this.#linked.values()) outstanding += link.outstanding;
    return outstanding;
  }

  protected expire(now: number): void {
    for (const { link, advice } of this.#linked.values()) {
      link.expire(
        now,
        () =>
          new TidemarkError('REQUEST_TIMED_OUT', `Broker ${link.broker} did not answer in time.${advice}`),
      );
    }
  }

  protected fail(error: TidemarkError): void {
    for (const { link } of this.#linked.values()) link.fail(error);
  }

  protected override async disconnect(): Promise<void> {
    if (this.#memory === undefined) return;
    // A wait that is never notified would keep the memory of the cluster.
    ringBell(this.#memory.arena.int32, this.#memory.bell);
    await this.#memory.ended;
  }

  /** A broker has sent invalid data: the session cannot go on. */
  #broken(cause: unknown): void {
    const error = new TidemarkError(
      'BROKER_FAILED',
      'A broker sent invalid data, so the connection was closed. Connect again, or restart the cluster.',
      { cause },
    );
    void this.close('cluster', error);
  }

  readonly #hasWork = (): boolean => {
    if (!this.isOpen) return true;
    for (const { link } of this.#linked.values()) if (link.hasWork()) return true;
    return false;
  };

  async #run(sleeper: Sleeper): Promise<void> {
    let turnStartedMs = nowMs();
    while (this.isOpen) {
      for (const { link } of this.#linked.values()) link.pump();
      this.rest();
      if (!this.#hasWork()) {
        await sleeper.sleep(this.#hasWork);
        turnStartedMs = nowMs();
      } else if (nowMs() - turnStartedMs < YIELD_INTERVAL_MS) {
        // Lets the callers' continuations run first: they may have more to send.
        await null;
      } else {
        await yieldToEventLoop();
        turnStartedMs = nowMs();
      }
    }
  }
}
