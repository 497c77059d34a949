// Runs a test against the real Cluster, whose threads, disks and clock are simulated.
import * as assert from 'uvu/assert';
import { committedRecords, isAllCommitted, verifyTopic } from '../../../bench/measure/verify.ts';
import type { Client } from '../../../src/cluster/client/client.ts';
import { clientOf } from '../../../src/cluster/client/open.ts';
import { attach, type ThreadClient } from '../../../src/cluster/client/thread-client.ts';
import { checkedOptions } from '../../../src/cluster/cluster-options.ts';
import {
  DEFAULT_DELIVERY_TIMEOUT_MS,
  REQUEST_CHANNEL_BYTES,
  TAIL_RING_BYTES,
} from '../../../src/engine/common/limits.ts';
import { votersFor } from '../../../src/engine/core/metadata/voter-set.ts';
import { brokerIds } from '../../../src/engine/data-directory/data-directory.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import { Cluster, type ClusterHandle, type ClusterOptions } from '../../../src/index.ts';
import { checkAddresses } from '../../../src/kafka/client/address.ts';
import { checkSecurity } from '../../../src/kafka/client/security.ts';
import { TcpSession } from '../../../src/kafka/client/tcp-session.ts';
import { isInSync, type TopicOptions } from '../../cluster/helpers.ts';
import type { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import { SEED } from '../../tools/seed.ts';
import { Host } from '../cluster/host.ts';
import type { Hardware } from '../cluster/plan.ts';
import type { SimNetwork } from '../cluster/sim-network.ts';
import type { SimThread } from '../cluster/sim-thread.ts';
import type { Strand } from '../cluster/strand.ts';
import { Dice } from '../dice.ts';
import { Scheduler } from '../scheduler.ts';

/** A scenario that takes longer than this hangs. */
const SCENARIO_LIMIT_MS = 3_600_000;
const WAIT_LIMIT_MS = 60_000;

/** An idle machine with the product's buffer sizes. The seed picks each delay from its range. */
const HARDWARE: Hardware = {
  ringBytes: TAIL_RING_BYTES,
  channelBytes: REQUEST_CHANNEL_BYTES,
  iterationMs: [0.01, 0.05],
  wakeMs: [0.02, 0.1],
  portMs: [0.05, 0.2],
  syncMs: [0.2, 1],
  meanwhilePercent: 0,
};

const LOOPBACK = { delayMs: [0.02, 0.1], windowBytes: 4 << 20, splitPercent: 5 } as const;

export interface SimulationOptions {
  readonly hardware?: Partial<Hardware>;
  /** The disks that another simulation has left. A start works on copies of them. */
  readonly disks?: ReadonlyMap<number, FaultyDisk>;
  /** The simulated time at which the scenario begins. */
  readonly startMs?: number;
  readonly seed?: number;
  readonly trace?: ((line: string) => void) | undefined;
}

/** Tests run one after another, so the functions below can find their simulation here. */
let current: Simulation;

export class Simulation {
  readonly host: Host;
  readonly network: SimNetwork;
  /** The thread of the test itself, whose timers go on while the cluster's main thread is stalled. */
  readonly strand: Strand;
  /** The calls of until() and takes() that have not ended. */
  waits = 0;
  readonly #opened: Pick<Cluster, 'close'>[] = [];

  constructor({ hardware, disks, startMs = 0, seed = SEED, trace }: SimulationOptions = {}) {
    const scheduler = new Scheduler(process.env.TRACE === '1' ? console.log : trace);
    scheduler.nowMs = startMs;
    this.host = new Host({ ...HARDWARE, ...hardware }, new Dice(seed), scheduler, disks);
    this.network = this.host.startNetwork(LOOPBACK, new Dice(seed));
    this.strand = this.host.newClientThread('test');
  }

  /** Like Cluster.start(). Once that cluster is closed, the next one starts from its disks. */
  async start(options: ClusterOptions): Promise<Cluster> {
    const { host } = this;
    const checked = checkedOptions(options);
    const ids = brokerIds(checked.coordinator.brokers);
    const voters = ids.slice(0, votersFor(ids.length, checked.controllers));
    host.endProcess('kill');
    const { process, environment } = host.startProcess();
    const cluster = await Cluster.startIn(environment, checked, () =>
      host.storage.openDirectory(process.main, checked.durability, voters),
    );
    this.#opened.push(cluster);
    return cluster;
  }

  async connect(handle: ClusterHandle, rack: string | undefined): Promise<ThreadClient> {
    const strand = this.host.newClientThread(`client ${this.#opened.length}`);
    const client = await attach(handle, rack, this.host.platformOf(strand));
    this.#opened.push(client);
    return client;
  }

  /** Connects a client in another process to a cluster that was started with `listen`. */
  async connectOverTcp(
    addresses: readonly string[],
    strand = this.host.newClientThread(`client ${this.#opened.length}`),
    timeoutMs = DEFAULT_DELIVERY_TIMEOUT_MS,
  ): Promise<Client> {
    const platform = this.host.platformOf(strand);
    const [seeds, security] = [checkAddresses(addresses), checkSecurity({})];
    const client = clientOf(await TcpSession.open(seeds, timeoutMs, undefined, security, platform));
    this.#opened.push(client);
    return client;
  }

  /** Leaves closing a cluster to the scenario, which expects that close() to reject. */
  disown(cluster: Cluster): void {
    this.#opened.splice(this.#opened.indexOf(cluster), 1);
  }

  /** The present thread of a broker: `die()` is a crash, and `strand.stall()` blocks it for a while. */
  threadOf(broker: number): SimThread {
    return this.host.threads.get(broker) as SimThread;
  }

  /** Runs the scenario, and then closes what it has opened. */
  async run(scenario: () => Promise<void>): Promise<void> {
    process.on('unhandledRejection', this.host.unhandled);
    try {
      await this.#complete(scenario());
      assert.is(this.waits, 0, 'a call of until() or takes() was not awaited');
    } catch (error) {
      await this.#complete(this.#close()).catch(() => undefined);
      throw error;
    }
    await this.#complete(this.#close());
  }

  async #close(): Promise<void> {
    for (const opened of this.#opened.reverse()) await opened.close();
    // A client that its cluster has closed keeps the process alive until its thread has woken up.
    await pause(this.strand.clock, 1);
  }

  /** Lets time pass until the work is done. */
  async #complete(work: Promise<void>): Promise<void> {
    const { host } = this;
    const { scheduler } = host;
    let isDone = false;
    let isAwaited = true;
    const stop = (): void => {
      isDone = true;
      // A scenario that settles after a violation must not interrupt the closing, or the process would never exit.
      if (isAwaited) scheduler.stop();
    };
    work.then(stop, stop);
    scheduler.isStopped = false;
    await scheduler.run(scheduler.nowMs + SCENARIO_LIMIT_MS);
    isAwaited = false;
    const { violation } = host;
    if (violation !== undefined) throw new Error(`Violated: ${violation.invariant}: ${violation.detail}`);
    if (!isDone) throw new Error('The scenario awaits something that has not settled in a simulated hour.');
    await work;
  }
}

/** Runs a scenario that starts its clusters itself. */
export async function simulate(
  scenario: (simulation: Simulation) => Promise<void>,
  options?: SimulationOptions,
): Promise<void> {
  const simulation = new Simulation(options);
  current = simulation;
  try {
    await simulation.run(() => scenario(simulation));
  } finally {
    process.off('unhandledRejection', simulation.host.unhandled);
    simulation.host.close();
  }
}

/**
 * Runs a scenario with three brokers and the topic 't'. A broker that crashes stays down, so that a restart cannot
 * hide the crash from the test.
 */
export function withCluster(
  { partitions = 1, replicationFactor, topicConfig, ...options }: ClusterOptions & TopicOptions,
  scenario: (cluster: Cluster, simulation: Simulation) => Promise<void>,
): Promise<void> {
  return simulate(async (simulation) => {
    const defaults = { brokers: 3, durability: 'memory', restartBrokers: false } as const;
    const cluster = await simulation.start({ ...defaults, ...options });
    await cluster.admin.createTopic('t', { partitions, replicationFactor, config: topicConfig });
    await scenario(cluster, simulation);
  });
}

/** Like the public connect(), from a new simulated thread. */
export function connect(
  handle: ClusterHandle,
  { rack }: { readonly rack?: string } = {},
): Promise<ThreadClient> {
  return current.connect(handle, rack);
}

export function nowMs(): number {
  return current.host.nowMs;
}

export function sleep(milliseconds: number): Promise<void> {
  return pause(current.strand.clock, milliseconds);
}

/** Waits until a condition holds, which is checked after every millisecond in which something has happened. */
export async function until(
  what: string,
  holds: () => boolean | Promise<boolean>,
  limitMs = WAIT_LIMIT_MS,
): Promise<void> {
  const endMs = nowMs() + limitMs;
  const wait = async (): Promise<void> => {
    while (!(await holds())) {
      if (nowMs() > endMs) throw new Error(`timed out after ${limitMs} simulated ms waiting until ${what}`);
      await afterNextEvent();
    }
  };
  await counted(wait());
}

function counted<T>(wait: Promise<T>): Promise<T> {
  const simulation = current;
  simulation.waits++;
  return wait.finally(() => simulation.waits--);
}

function afterNextEvent(): Promise<void> {
  const { host } = current;
  const { events } = host.scheduler;
  return new Promise((resolve) => {
    const unwatch = host.onPoll(() => {
      if (host.scheduler.events === events) return;
      unwatch();
      host.scheduler.schedule(1, 'check', () => 'the test checks its condition', resolve);
    });
  });
}

/** Waits for work that has just begun, and asserts how much simulated time it takes. */
export async function takes<T>(leastMs: number, mostMs: number, work: Promise<T>): Promise<T> {
  const startMs = nowMs();
  const result = await counted(work);
  const tookMs = nowMs() - startMs;
  if (tookMs < leastMs || tookMs > mostMs)
    throw new Error(`It took ${tookMs.toFixed(3)} ms instead of ${leastMs} to ${mostMs}.`);
  return result;
}

export function allInSync(cluster: Cluster, topic = 't'): Promise<void> {
  return until('all replicas are in sync', () => isInSync(cluster, topic));
}

/** All replicas must hold the same bytes, with so many records. */
export async function assertReplicated(cluster: Cluster, records: number, topic = 't'): Promise<void> {
  await until(`${records} records are committed`, () => {
    return isAllCommitted(cluster) && committedRecords(cluster, topic) >= records;
  });
  await verifyTopic(cluster, topic, { records }, sleep);
}
