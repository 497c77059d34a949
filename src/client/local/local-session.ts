import type { Kernels } from '../../../native-free/kernels/index.ts';
import { ringBell, Sleeper } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import {
  coordinatorPartition,
  OFFSETS_TOPIC,
  TRANSACTIONS_TOPIC,
} from '../../core/groups/coordinator-partition.ts';
import { TidemarkError } from '../../errors.ts';
import { BATCHES_IN_FLIGHT_MAX, YIELD_EVERY_MS } from '../../limits.ts';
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

/**
 * The connection of a thread in the cluster's process, through shared memory. One loop takes the answers of
 * all links, and sleeps on one bell.
 */
export class LocalSession extends Session {
  readonly settings: ThreadSettings;
  readonly metadata: ClientMetadata;
  readonly #arena: ArenaView;
  readonly #kernels: Kernels;
  readonly #sleeper: Sleeper;
  readonly #ring: () => void;
  readonly #links = new Map<number, BrokerLink>();
  /** Maps each broker to the incarnation that its link belongs to. */
  readonly #incarnations = new Map<number, number>();
  readonly #racks = new Map<number, string | null>();
  readonly #ended: Promise<void>;

  constructor(
    arena: ArenaView,
    module: WebAssembly.Module,
    attachment: Attachment,
    metadata: ClientMetadata,
    settings: ThreadSettings,
    rack?: string,
  ) {
    super(settings.deliveryTimeoutMs, rack);
    this.settings = settings;
    this.metadata = metadata;
    this.#arena = arena;
    this.#kernels = kernelsOver(arena, attachment.workspace, module);
    for (const endpoint of attachment.endpoints) this.brokerStarted(endpoint);
    this.#sleeper = new Sleeper(arena.int32, attachment.bell / 4);
    this.#ring = () => ringBell(arena.int32, attachment.bell / 4);
    this.#ended = this.#run().catch((cause) => this.#broken(cause));
  }

  get batchesInFlightMax(): number {
    return BATCHES_IN_FLIGHT_MAX;
  }

  link(broker: number): Link | undefined {
    return this.#links.get(broker);
  }

  rackOf(broker: number): string | null {
    return this.#racks.get(broker) ?? null;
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

  /** Opens a link to a broker that has started. */
  brokerStarted({ broker, incarnation, rack, addresses }: ClientEndpoint): void {
    if (!this.isOpen || (this.#incarnations.get(broker) ?? 0) >= incarnation) return;
    this.#incarnations.set(broker, incarnation);
    this.#racks.set(broker, rack);
    const pipe = new MemoryPipe(this.#arena, addresses, 'client');
    this.#links.set(broker, new BrokerLink(broker, pipe, this.#kernels, nowMs));
    this.retries.resumeAll();
  }

  /** Ends the link to a broker that has ended. From here on the memory of the link is not used any more. */
  brokerEnded(broker: number, incarnation: number, cause: unknown): void {
    if ((this.#incarnations.get(broker) ?? 0) > incarnation) return;
    const link = this.#links.get(broker);
    this.#incarnations.set(broker, incarnation);
    this.#racks.delete(broker);
    this.#links.delete(broker);
    link?.fail(new TidemarkError('BROKER_FAILED', `Broker ${broker} has stopped.`, { cause }));
  }

  /** Fails the requests that a hanging broker has not answered. The link stays: the broker may go on. */
  brokerHangs(broker: number, incarnation: number, cause: unknown): void {
    if (this.#incarnations.get(broker) !== incarnation) return;
    const error = new TidemarkError('BROKER_FAILED', `Broker ${broker} does not answer.`, { cause });
    this.#links.get(broker)?.expire(Number.POSITIVE_INFINITY, () => error);
  }

  protected get outstanding(): number {
    let outstanding = 0;
    for (const link of this.#links.values()) outstanding += link.outstanding;
    return outstanding;
  }

  protected expire(now: number): void {
    for (const link of this.#links.values()) {
      link.expire(
        now,
        () => new TidemarkError('REQUEST_TIMED_OUT', `Broker ${link.broker} did not answer in time.`),
      );
    }
  }

  protected fail(error: TidemarkError): void {
    for (const link of this.#links.values()) link.fail(error);
  }

  protected override async disconnect(): Promise<void> {
    // A wait that is never notified would keep the memory of the cluster.
    this.#ring();
    await this.#ended;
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
    for (const link of this.#links.values()) if (link.hasWork()) return true;
    return false;
  };

  async #run(): Promise<void> {
    let turnStartedMs = nowMs();
    while (this.isOpen) {
      for (const link of this.#links.values()) link.pump();
      this.rest();
      if (!this.#hasWork()) {
        await this.#sleeper.sleep(this.#hasWork);
        turnStartedMs = nowMs();
      } else if (nowMs() - turnStartedMs < YIELD_EVERY_MS) {
        // Lets the callers' continuations run first: they may have more to send.
        await null;
      } else {
        await yieldToEventLoop();
        turnStartedMs = nowMs();
      }
    }
  }
}
