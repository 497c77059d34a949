import { ASLEEP, AWAKE } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { BrokerLink } from '../../../src/engine/client/local/broker-link.ts';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import type { PartitionInfo } from '../../../src/engine/common/types.ts';
import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import { type ArenaView, createKernels } from '../../../src/engine/shared/arena.ts';
import type { ClientEndpoint } from '../../../src/engine/shared/client-messages.ts';
import { MemoryPipe } from '../../../src/engine/shared/frame-pipe.ts';
import type { Dice } from '../dice.ts';
import { TOPIC } from './observer.ts';
import { Line } from './sim-port.ts';
import { Strand } from './strand.ts';
import type { World } from './world.ts';

/** The timeout of a request. */
export const REQUEST_TIMEOUT_MS = 500;
const EXPIRY_MS = 100;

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
  readonly #links = new Map<number, Linked>();
  readonly #news: Line;
  /** The topics whose metadata the client receives. */
  readonly #follows: (topic: string) => boolean;
  readonly #topics = new Map<string, readonly PartitionInfo[]>();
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
    this.strand = new Strand(
      name,
      scheduler,
      () => undefined,
      (error) => world.unhandled(error),
    );
    world.onUp((coordinator) => void this.#attach(coordinator));
    world.onPoll(() => this.#poll());
    this.strand.clock.every(EXPIRY_MS, () => this.#expire());
  }

  /** The partitions as this client knows them. They may have new leaders already. */
  partitions(topic = TOPIC): readonly PartitionInfo[] {
    return (this.#coordinator && this.#topics.get(topic)) ?? [];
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
              for (const { name, partitions } of known) this.#topics.set(name, partitions);
            });
        });
      },
    });
    this.#topics.clear();
    for (const [name, { partitions }] of coordinator.topics) this.#topics.set(name, partitions);
    for (const endpoint of attachment.endpoints) this.#linkTo(endpoint);
    // Brokers may have started while this client was being attached.
    for (const { handle } of coordinator.brokers.alive) void this.#started(coordinator, handle.id);
    this.#schedulePump(0);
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
    const link = new BrokerLink(broker, new MemoryPipe(arena, addresses, 'client'), kernels, now);
    this.#links.get(broker)?.link.fail(lost(`Broker ${broker} has restarted.`));
    this.#links.set(broker, { incarnation, link });
  }

  #ended(broker: number, incarnation: number): void {
    const linked = this.#links.get(broker);
    if (linked === undefined || linked.incarnation > incarnation) return;
    this.#links.delete(broker);
    linked.link.fail(lost(`Broker ${broker} has ended.`));
  }

  /** Fails all requests, because the process has ended. */
  #fail(): void {
    const links = [...this.#links.values()];
    this.#links.clear();
    for (const { link } of links) link.fail(lost('The process has ended.'));
  }

  #expire(): void {
    if (this.world.coordinator === undefined) {
      this.#coordinator = undefined;
      this.#fail();
    }
    const late = (): TidemarkError =>
      new TidemarkError('REQUEST_TIMED_OUT', 'The broker did not respond in time.');
    for (const { link } of this.#links.values()) link.expire(this.world.nowMs, late);
  }

  #poll(): void {
    this.strand.poll();
    if (this.#isWaiting || this.#arena === undefined || this.world.coordinator !== this.#coordinator) return;
    if (Atomics.load(this.#arena.int32, this.#bell / 4) === AWAKE)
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
