import type { Kernels } from '../../../../native-free/kernels/index.ts';
import { type Sleeper, wakeSleeper } from '../../../../native-free/sharedarraybuffer-utils/index.ts';
import { reportUnhandled, TidemarkError } from '../../common/errors.ts';
import { MAX_IN_FLIGHT_BATCHES, YIELD_INTERVAL_MS } from '../../common/limits.ts';
import { coordinatorPartition, OFFSETS_TOPIC, TRANSACTIONS_TOPIC } from '../../core/coordinator-partition.ts';
import type { Platform } from '../../platform/ports.ts';
import { afterPendingIo, MAX_TIMER_MS } from '../../platform/timers.ts';
import { type ArenaView, createKernels } from '../../shared/arena.ts';
import type { Attachment, ClientEndpoint } from '../../shared/client-messages.ts';
import { MemoryPipe } from '../../shared/frame-pipe.ts';
import { requireLeader } from '../common-errors.ts';
import type { Link, RequestLink } from '../link.ts';
import { type ClientMetadata, type CoordinatedKind, Session } from '../session.ts';
import { BrokerLink } from './broker-link.ts';

/**
 * How many bytes of responses and acknowledged batches a link handles before the response loop considers yielding.
 * Callers react to acknowledgements by sending new records, and encoding those records blocks the event loop.
 */
const PUMP_BYTES = 64 << 10;

/** What a session needs to reach brokers in its own process. */
interface SharedMemory {
  readonly arena: ArenaView;
  readonly kernels: Kernels;
  readonly bell: number;
  /** Resolves when the response loop has exited. */
  readonly ended: Promise<void>;
}

interface Linked {
  readonly link: BrokerLink;
  readonly rack: string | null;
  /** Appended to the message of a request timeout. */
  readonly hint: string;
}

/**
 * The session of a client on the same machine as the cluster.
 *
 * In the process that runs the brokers (the host), the links use shared memory. One loop handles the responses of all
 * links, and sleeps until a broker wakes it. In any other process the links use sockets, until that process takes over
 * as the host.
 */
export class LocalSession extends Session {
  readonly metadata: ClientMetadata;
  override readonly servesSmallFetches = true;
  readonly #linked = new Map<number, Linked>();
  /** Maps each broker id to its latest known incarnation, a number that grows with each start of the broker. */
  readonly #incarnations = new Map<number, number>();
  #memory: SharedMemory | undefined;

  constructor(metadata: ClientMetadata, deliveryTimeoutMs: number, rack?: string, platform?: Platform) {
    super(deliveryTimeoutMs, rack, platform);
    this.metadata = metadata;
  }

  /** Links the session to brokers in this process. Call it once. */
  useMemory(arena: ArenaView, module: WebAssembly.Module, attachment: Attachment): void {
    const kernels = createKernels(arena, attachment.workspace, module);
    const bell = attachment.bell / 4;
    const ended = this.#run(this.platform.newSleeper(arena.int32, bell)).catch((cause) =>
      this.#closeOnInvalidData(cause),
    );
    this.#memory = { arena, kernels, bell, ended };
    for (const endpoint of attachment.endpoints) this.brokerStarted(endpoint);
  }

  get maxBatchesInFlight(): number {
    return MAX_IN_FLIGHT_BATCHES;
  }

  link(broker: number): Link | undefined {
    return this.#linked.get(broker)?.link;
  }

  rackOf(broker: number): string | null {
    return this.#linked.get(broker)?.rack ?? null;
  }

  /** The coordinator is the leader of the partition that stores the group or transactional id. */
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

  async coordinators(mayBePartial = false): Promise<readonly RequestLink[]> {
    const { metadata } = this;
    const topic = metadata.known(OFFSETS_TOPIC) ?? (await metadata.find(OFFSETS_TOPIC));
    const leaders = new Set<number>();
    for (const info of topic?.partitions ?? []) {
      if (mayBePartial && info.leader === -1) continue;
      requireLeader(info);
      leaders.add(info.leader);
    }
    return Array.from(leaders, (leader) => this.requireLink(leader));
  }

  /** There are no groups until __consumer_offsets exists. This does not create that topic. */
  override async mayHaveGroups(): Promise<boolean> {
    const coordinators = await this.coordinators().catch(() => undefined);
    return coordinators?.length !== 0;
  }

  /** Opens a shared-memory link to a broker that has started. */
  brokerStarted({ broker, incarnation, rack, addresses }: ClientEndpoint): void {
    if (this.#memory === undefined || (this.#incarnations.get(broker) ?? 0) >= incarnation) return;
    const { arena, kernels } = this.#memory;
    this.#incarnations.set(broker, incarnation);
    if (this.isOpen)
      this.addLink(
        new BrokerLink(broker, new MemoryPipe(arena, addresses, 'client'), kernels, this.clock.nowMs),
        rack,
      );
  }

  /** Closes the link to a broker that has stopped. The link's memory is not accessed afterwards. */
  brokerEnded(broker: number, incarnation: number, cause: unknown): void {
    if ((this.#incarnations.get(broker) ?? 0) > incarnation) return;
    this.#incarnations.set(broker, incarnation);
    this.dropLink(broker, cause);
  }

  brokerHangs(broker: number, incarnation: number, cause: unknown): void {
    if (this.#incarnations.get(broker) === incarnation) this.failPending(broker, cause);
  }

  addLink(link: BrokerLink, rack: string | null, hint = ''): void {
    if (!this.isOpen) return;
    this.#linked.set(link.broker, { link, rack, hint });
    link.onRequest = this.tickSoon;
    this.retries.resumeAll();
  }

  dropLink(broker: number, cause?: unknown): void {
    const link = this.#linked.get(broker)?.link;
    this.#linked.delete(broker);
    link?.fail(new TidemarkError('BROKER_FAILED', `Broker ${broker} has stopped.`, { cause }));
  }

  /** Fails the pending requests to a hung broker. The link stays open, because the broker may recover. */
  failPending(broker: number, cause: unknown): void {
    const error = new TidemarkError('BROKER_FAILED', `Broker ${broker} is not responding.`, { cause });
    this.#linked.get(broker)?.link.expire(Number.POSITIVE_INFINITY, () => error);
  }

  /** Handles the responses that have arrived on a link. */
  pump(link: BrokerLink): void {
    try {
      link.pump();
    } catch (cause) {
      this.#closeOnInvalidData(cause);
    }
    this.unrefIfIdle();
  }

  override release(): void {
    super.release();
    // With shared memory, the response loop calls unrefIfIdle() instead.
    if (this.#memory === undefined) this.unrefIfIdle();
  }

  protected get outstanding(): number {
    let outstanding = 0;
    for (const { link } of this.#linked.values()) outstanding += link.outstanding;
    return outstanding;
  }

  protected expire(now: number): number {
    let dueMs = Number.POSITIVE_INFINITY;
    for (const { link } of this.#linked.values()) dueMs = Math.min(dueMs, link.nextExpiryMs);
    if (dueMs <= now) this.#expireAfterReading(now).catch(reportUnhandled);
    return dueMs;
  }

  /** Handles the responses that have arrived, and then fails the requests that had timed out by `now`. */
  async #expireAfterReading(now: number): Promise<void> {
    await afterPendingIo(this.clock);
    for (const { link, hint } of this.#linked.values()) {
      if (!this.isOpen) return;
      // The event loop has read the sockets, but the response loop may not have read all of the shared memory yet.
      this.pump(link);
      // A response that exceeds the socket's buffer takes several reads. The next tick checks this link again.
      if (link.hasPartialResponse()) continue;
      link.expire(
        now,
        () => new TidemarkError('REQUEST_TIMED_OUT', `Broker ${link.broker} did not respond in time.${hint}`),
      );
    }
  }

  protected fail(error: TidemarkError): void {
    for (const { link } of this.#linked.values()) link.fail(error);
  }

  protected override async disconnect(): Promise<void> {
    if (this.#memory === undefined) return;
    // Wake the response loop so that it exits. If it slept forever, the cluster's memory would never be freed.
    wakeSleeper(this.#memory.arena.int32, this.#memory.bell);
    // Keep the process alive until the loop has exited. Deno would otherwise exit before it delivers the wake-up.
    await this.#memory.ended.finally(this.clock.scheduleKeepAlive(MAX_TIMER_MS, () => undefined));
  }

  #closeOnInvalidData(cause: unknown): void {
    const error = new TidemarkError(
      'BROKER_FAILED',
      'A broker sent invalid data, so the connection was closed. Connect again, or restart the cluster.',
      { cause },
    );
    this.close('cluster', error).catch(reportUnhandled);
  }

  readonly #hasWork = (): boolean => {
    if (!this.isOpen) return true;
    for (const { link } of this.#linked.values()) if (link.hasWork()) return true;
    return false;
  };

  async #run(sleeper: Pick<Sleeper, 'sleep'>): Promise<void> {
    let sliceStartedMs = this.clock.nowMs();
    while (this.isOpen) {
      for (const { link } of this.#linked.values()) link.pump(PUMP_BYTES);
      this.unrefIfIdle();
      if (!this.#hasWork()) {
        await sleeper.sleep(this.#hasWork);
        sliceStartedMs = this.clock.nowMs();
      } else if (this.clock.nowMs() - sliceStartedMs < YIELD_INTERVAL_MS) {
        // Lets the callers' continuations run first: they may have more to send.
        await null;
      } else {
        await this.clock.yieldToEventLoop();
        sliceStartedMs = this.clock.nowMs();
      }
    }
  }
}
