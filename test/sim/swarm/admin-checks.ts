// Uses every call of `admin` on a settled cluster, both in its process and over TCP. A question must get the same answer
// in both ways, and a change must have its effect. Each change in the process makes the cache of the TCP client outdated.
import { isDeepStrictEqual } from 'node:util';
import { AdminRequests } from '../../../src/cluster/admin-requests.ts';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { OFFSETS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import type { Client, Cluster, PartitionStatus } from '../../../src/index.ts';
import { TcpAdmin } from '../../../src/kafka/client/tcp-admin.ts';
import { aclFor, DISPOSABLE_TOPICS, MAX_BROKERS, userChange } from '../cluster/admin-calls.ts';
import type { Host } from '../cluster/host.ts';
import type { Dice } from '../dice.ts';
import { changeQueue, DISPOSABLE_QUEUE } from './application-calls.ts';
import type { RemoteClient } from './remote-client.ts';

const POLL_MS = 20;
/** A group without members, whose offsets no checker needs. */
const GROUP = 'idle';
const USER = 'checked';
const ACL = aclFor(`User:${USER}`);

interface Caller extends Pick<Client, 'admin' | 'read' | 'queue'> {
  setUser(): Promise<unknown>;
}

/** What a call is about. */
interface Subject {
  readonly cluster: Cluster;
  readonly topic: string;
  readonly dice: Dice;
  /** The partitions of the topic as they are now. Empty if it does not exist. */
  partitions(): readonly PartitionStatus[];
}

type Question = (subject: Subject) => (caller: Caller) => Promise<unknown>;

const lastPartitionOf = ({ partitions }: Subject): number => Math.max(0, partitions().length - 1);

const QUESTIONS: Record<string, Question> = {
  listTopics:
    () =>
    ({ admin }) =>
      admin.listTopics(),
  describeTopicConfig:
    ({ topic }) =>
    ({ admin }) =>
      admin.describeTopicConfig(topic),
  listGroups:
    () =>
    ({ admin }) =>
      admin.listGroups(),
  describeGroup({ dice }) {
    const group = dice.pick(['readers', 'copiers', GROUP]);
    return ({ admin }) => admin.describeGroup(group);
  },
  listReassignments:
    () =>
    ({ admin }) =>
      admin.listReassignments(),
  describeBrokers:
    () =>
    ({ admin }) =>
      admin.describeBrokers(),
  listAcls:
    () =>
    ({ admin }) =>
      admin.listAcls(),
  listUsers:
    () =>
    ({ admin }) =>
      admin.listUsers(),
  'dry rebalance':
    () =>
    ({ admin }) =>
      admin.rebalance({ dryRun: true }),
  'dry resetOffsets':
    ({ topic }) =>
    ({ admin }) =>
      admin.resetOffsets(GROUP, { topics: [topic], to: 'latest', dryRun: true }),
  'dry alterTopicConfig':
    ({ topic }) =>
    ({ admin }) =>
      admin.alterTopicConfig(topic, { set: { 'cleanup.policy': 'delete' }, validateOnly: true }),
  'dry createPartitions':
    (subject) =>
    ({ admin }) =>
      admin.createPartitions(subject.topic, lastPartitionOf(subject) + 2, { validateOnly: true }),
  read(subject) {
    const partition = lastPartitionOf(subject);
    const offset = subject.partitions()[partition]?.logStart ?? 0;
    return async (caller) => (await caller.read(subject.topic, { partition, offset })).records[0]?.offset;
  },
};

/** Makes a valid call, if there is one. Resolves to a function that tells whether the call has had its effect. */
type Change = (caller: Caller, subject: Subject) => Promise<undefined | (() => boolean | Promise<boolean>)>;

const createTopic: Change = async ({ admin }, { topic, dice, partitions }) => {
  const count = 1 + dice.below(2);
  await admin.createTopic(topic, { partitions: count });
  return () => partitions().length === count;
};

/** These need the topic. If it does not exist, it is created instead. */
const CHANGES: Record<string, Change> = {
  async deleteTopic({ admin }, { topic, partitions }) {
    await admin.deleteTopic(topic);
    return () => partitions().length === 0;
  },
  async 'deleteTopic and createTopic'(caller, subject) {
    await caller.admin.deleteTopic(subject.topic);
    return createTopic(caller, subject);
  },
  async createPartitions({ admin }, { topic, partitions }) {
    const total = partitions().length + 1;
    await admin.createPartitions(topic, total);
    return () => partitions().length === total;
  },
  async alterTopicConfig({ admin }, { cluster, topic, dice }) {
    const value = 1e9 + dice.below(1e6);
    await admin.alterTopicConfig(topic, { set: { 'retention.ms': value } });
    return async () => (await cluster.admin.describeTopicConfig(topic))['retention.ms'].value === value;
  },
  async deleteRecords({ admin }, { topic, partitions }) {
    await admin.deleteRecords(topic, Object.fromEntries(partitions().map((_, partition) => [partition, -1])));
    return () => partitions().every(({ logStart, hwm }) => logStart === hwm);
  },
  async 'reassign a topic'({ admin }, subject) {
    const replicationFactor = someBrokers(subject).length;
    await admin.reassign(subject.topic, { replicationFactor });
    return () => subject.partitions().every(({ replicas }) => replicas.length === replicationFactor);
  },
  async 'reassign a partition'({ admin }, subject) {
    const target = {
      topic: subject.topic,
      partition: lastPartitionOf(subject),
      replicas: someBrokers(subject),
    };
    await admin.reassign([target]);
    return () => isDeepStrictEqual(subject.partitions()[target.partition].replicas, target.replicas);
  },
  async cancelReassignments({ admin }, subject) {
    const { cluster, topic } = subject;
    const target = { topic, partition: 0, replicas: someBrokers(subject) };
    await cluster.admin.reassign([target], { throttleBytesPerSecond: 1 });
    await admin.cancelReassignments().catch(async (error) => {
      // At this rate, the move would never end.
      await cluster.admin.cancelReassignments();
      throw error;
    });
    return async () => (await cluster.admin.listReassignments()).length === 0;
  },
  async rebalance({ admin }, { cluster }) {
    const { moves } = await admin.rebalance();
    const replicasOf = (topic: string, partition: number) =>
      cluster.coordinator.image.partitionOf(topic, partition)?.replicas;
    return () =>
      moves.every(({ topic, partition, after }) => isDeepStrictEqual(replicasOf(topic, partition), after));
  },
  async electLeaders({ admin }, { topic, partitions }) {
    await admin.electLeaders({ topics: [topic] });
    return () => partitions().every(({ leader, replicas }) => leader === replicas[0]);
  },
  async resetOffsets({ admin }, { cluster, topic, partitions }) {
    await admin.resetOffsets(GROUP, { topics: [topic], to: 'latest' });
    return async () =>
      isDeepStrictEqual(
        await offsetsOf(cluster, topic),
        partitions().map(({ hwm }) => hwm),
      );
  },
  async deleteOffsets({ admin }, { cluster, topic }) {
    await cluster.admin.resetOffsets(GROUP, { topics: [topic], to: 'latest' });
    await admin.deleteOffsets(GROUP, topic);
    return async () => (await offsetsOf(cluster, topic)).length === 0;
  },
  async deleteGroup({ admin }, { cluster, topic }) {
    await cluster.admin.resetOffsets(GROUP, { topics: [topic], to: 'latest' });
    const hasCoordinatorMoved = watchCoordinators(cluster);
    await admin.deleteGroup(GROUP).catch((error) => {
      // As in Kafka, a deletion that is repeated at a new coordinator finds that the group is gone.
      if (error.code !== 'GROUP_ID_NOT_FOUND' || !hasCoordinatorMoved()) throw error;
    });
    return async () => (await cluster.admin.listGroups()).every(({ group }) => group !== GROUP);
  },
  async 'createAcls or deleteAcls'({ admin }, { cluster }) {
    const exists = async (): Promise<boolean> => (await cluster.admin.listAcls(ACL)).length > 0;
    const existed = await exists();
    await (existed ? admin.deleteAcls(ACL) : admin.createAcls([ACL]));
    return async () => (await exists()) !== existed;
  },
  async 'setUser or deleteUser'({ admin, setUser }, { cluster }) {
    const exists = async (): Promise<boolean> => (await cluster.admin.listUsers()).includes(USER);
    const existed = await exists();
    await (existed ? admin.deleteUser(USER) : setUser());
    return async () => (await exists()) !== existed;
  },
  async alterBroker({ admin }, { cluster }) {
    const { brokers, image } = cluster.coordinator;
    const { length } = brokers.ids;
    const empty = brokers.ids.find((id) => image.partitionsOn(id).length === 0);
    if (empty === undefined && length === MAX_BROKERS) return undefined;
    await admin.alterBroker(empty === undefined ? { action: 'add' } : { action: 'remove', id: empty });
    return () => brokers.ids.length === length + (empty === undefined ? 1 : -1);
  },
};

const QUEUE_CHANGES: Record<string, Change> = {
  'use a queue': (caller, { dice }) => changeQueue(caller, dice).then(() => undefined),
  'delete a queue': ({ admin }) => admin.deleteTopic(DISPOSABLE_QUEUE).then(() => undefined),
};

/** Picks at least as many brokers as the topic's min.insync.replicas needs, as far as there are that many. */
function someBrokers({ cluster: { coordinator }, topic, dice }: Subject): number[] {
  const minIsr = coordinator.topics.get(topic)?.config['min.insync.replicas'];
  return dice.some(coordinator.brokers.ids, Math.max(Number(minIsr) || 1, 1 + dice.below(3)));
}

/** Returns a function that tells whether a group coordinator has changed its leader epoch since this call. */
function watchCoordinators({ coordinator }: Cluster): () => boolean {
  const epochs = () =>
    coordinator.image.partitions().flatMap(({ topic, epoch }) => (topic === OFFSETS_TOPIC ? [epoch] : []));
  const before = epochs();
  return () => !isDeepStrictEqual(before, epochs());
}

async function offsetsOf({ admin }: Cluster, topic: string): Promise<number[]> {
  if ((await admin.listGroups()).every(({ group }) => group !== GROUP)) return [];
  const { partitions } = await admin.describeGroup(GROUP);
  return partitions.filter((each) => each.topic === topic).map(({ offset }) => offset);
}

export class AdminChecks {
  /** What is being checked, for the message of a violation. */
  what = '';
  readonly #host: Host;
  readonly #dice: Dice;
  readonly #cluster: Cluster;
  readonly #remote: RemoteClient;
  readonly #local: Caller;
  readonly #overTcp: Caller;

  constructor(host: Host, cluster: Cluster, remote: RemoteClient, dice: Dice) {
    const request = { ...userChange(USER), timeoutMs: 30_000 };
    const callerOf = (client: Cluster | Client, requests: AdminRequests | TcpAdmin): Caller => ({
      admin: client.admin,
      read: (topic, options) => client.read(topic, options),
      queue: (name, options) => client.queue(name, options),
      setUser: () => requests.handle(request),
    });
    this.#host = host;
    this.#dice = dice;
    this.#cluster = cluster;
    this.#remote = remote;
    this.#local = callerOf(cluster, new AdminRequests(cluster.coordinator));
    this.#overTcp = callerOf(remote.client, new TcpAdmin(remote.session));
  }

  /** Runs one check. */
  async run(): Promise<void> {
    const dice = this.#dice;
    // In the simulator, a request over TCP can overtake the message that tells a broker of the last change.
    await pause(this.#remote.strand.clock, this.#host.hardware.portMs[1]);
    this.#remote.updateTunnel();
    const disposable = this.#subject(dice.pick(DISPOSABLE_TOPICS));
    const anyTopic = () => this.#subject(dice.pick([...this.#cluster.coordinator.topicNames, 'missing']));
    return dice.pick([
      () => this.#compare(disposable),
      () => this.#compare(anyTopic()),
      () => this.#checkEffect(this.#local, disposable),
      () => this.#checkEffect(this.#overTcp, disposable),
      () => this.#race(dice.percent(70) ? disposable : this.#subject(DISPOSABLE_QUEUE)),
    ])();
  }

  #subject(topic: string): Subject {
    const cluster = this.#cluster;
    const partitions = () => cluster.status().topics.find(({ name }) => name === topic)?.partitions ?? [];
    return { cluster, topic, dice: this.#dice, partitions };
  }

  #begin(what: string, { topic }: Subject): number {
    this.what = `${what}, with the topic ${topic}`;
    this.#host.scheduler.note(`> check ${this.what}`);
    return this.#host.nowMs;
  }

  /** A request on a lost connection fails after its timeout, or leaves a gap in the answer. */
  #hasLostConnectionSince(startMs: number): boolean {
    return (this.#host.network?.awaitedLossMs(this.#remote.strand) as number) >= startMs;
  }

  #codeOf = (error: unknown): string => {
    if (!(error instanceof TidemarkError)) throw error;
    this.#host.scheduler.note(`> ${error.code}: ${error.message}`);
    return error.code;
  };

  async #compare(subject: Subject): Promise<void> {
    const name = this.#dice.pick(Object.keys(QUESTIONS));
    const question = QUESTIONS[name](subject);
    const ask = (caller: Caller): Promise<unknown> => question(caller).catch(this.#codeOf);
    const startMs = this.#begin(name, subject);
    const hasCoordinatorMoved = watchCoordinators(this.#cluster);
    const [before, overTcp, after] = [
      await ask(this.#local),
      await ask(this.#overTcp),
      await ask(this.#local),
    ];
    // The workloads may change an answer by themselves, for example when a group rebalances.
    if (this.#hasLostConnectionSince(startMs) || !isDeepStrictEqual(before, after)) return;
    // As in Kafka, a group can move from a broker that has yet to answer to one that has answered.
    if (name === 'listGroups' && hasCoordinatorMoved()) return;
    if (!isDeepStrictEqual(before, overTcp))
      this.#host.violate(
        'An idle administrator gets the same answers over TCP',
        `${this.what}: ${JSON.stringify(overTcp)} instead of ${JSON.stringify(before)}`,
      );
  }

  #pickChange(subject: Subject): [string, Change] {
    if (subject.topic === DISPOSABLE_QUEUE) return this.#dice.pick(Object.entries(QUEUE_CHANGES));
    return subject.partitions().length === 0
      ? ['createTopic', createTopic]
      : this.#dice.pick(Object.entries(CHANGES));
  }

  async #checkEffect(caller: Caller, subject: Subject): Promise<void> {
    const [name, change] = this.#pickChange(subject);
    const startMs = this.#begin(`${name} ${caller === this.#local ? 'in the process' : 'over TCP'}`, subject);
    const hasEffect = await change(caller, subject).catch(this.#codeOf);
    if (typeof hasEffect !== 'string') {
      while ((await hasEffect?.()) === false) await pause(this.#remote.strand.clock, POLL_MS);
    } else if (!this.#hasLostConnectionSince(startMs))
      this.#host.violate('A settled cluster accepts a valid change', `${this.what}: ${hasEffect}`);
  }

  /** Two administrators make changes at about the same time. Either may be refused, but neither may time out. */
  async #race(subject: Subject): Promise<void> {
    const first = this.#pickChange(subject);
    const second = this.#dice.percent(30) ? first : this.#pickChange(subject);
    const startMs = this.#begin(`${first[0]} over TCP against ${second[0]}`, subject);
    const make = async (change: Change, caller: Caller): Promise<unknown> => {
      await pause(this.#remote.strand.clock, this.#dice.spread(0.1, 50));
      return change(caller, subject).catch(this.#codeOf);
    };
    const outcomes = await Promise.all([make(first[1], this.#overTcp), make(second[1], this.#local)]);
    if (outcomes.includes('REQUEST_TIMED_OUT') && !this.#hasLostConnectionSince(startMs))
      this.#host.violate('No change of a settled cluster times out', this.what);
  }
}
