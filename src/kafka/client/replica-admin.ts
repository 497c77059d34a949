import { type ErrorCode, responseError, TidemarkError } from '../../engine/common/errors.ts';
import type { ElectionResult, Reassignment, Rebalance } from '../../engine/common/status-types.ts';
import type { PartitionInfo, TopicPartition } from '../../engine/common/types.ts';
import type { BalancedBroker } from '../../engine/core/balance/broker-loads.ts';
import { describeRebalance, rebalanceInProgress } from '../../engine/core/balance/plan.ts';
import { ENDED_CODES } from '../../engine/core/metadata/decide-reassignment.ts';
import { Replacement } from '../../engine/core/metadata/replacement.ts';
import type {
  AdminRequest,
  ElectionRequest,
  PartitionReplicas,
  RebalanceRequest,
} from '../../engine/shared/admin-requests.ts';
import { retryTransient } from '../../rpc/client/coordinator-client.ts';
import { byTopic } from '../../rpc/protocol/by-topic.ts';
import { rebalanceCluster } from '../protocol/rebalance.ts';
import { alterPartitionReassignments, electLeaders, listPartitionReassignments } from '../protocol/topics.ts';
import type { ClusterChanges } from './cluster-changes.ts';
import { describeStorage } from './cluster-description.ts';
import type { TcpSession } from './tcp-session.ts';

type ReplicaRequest = Extract<
  AdminRequest,
  {
    type:
      | 'reassign'
      | 'resize'
      | 'rebalance'
      | 'list-reassignments'
      | 'cancel-reassignments'
      | 'elect-leaders';
  }
>;

const LIST_TIMEOUT_MS = 10_000;
const ELECTION_TYPES = { preferred: 0, unclean: 1 } as const;

/** The `outcomesOf` function for responses in which only the top-level error code has to be checked. */
const asOutcome = <T>(response: T): T[] => [response];

/** The part of Admin that moves replicas and leaders. */
export class ReplicaAdmin {
  readonly #session: TcpSession;
  readonly #changes: ClusterChanges;

  constructor(session: TcpSession, changes: ClusterChanges) {
    this.#session = session;
    this.#changes = changes;
  }

  async handle(request: ReplicaRequest): Promise<unknown> {
    switch (request.type) {
      case 'reassign':
        return this.#reassign(request.targets, request.throttle, request.timeoutMs);
      case 'resize': {
        const targets = await this.#resized(request.topic, request.replicationFactor);
        return this.#reassign(targets, request.throttle, request.timeoutMs);
      }
      case 'rebalance':
        return this.#rebalance(request);
      case 'list-reassignments':
        return this.#list();
      case 'cancel-reassignments':
        return this.#cancel(request.partitions, request.timeoutMs);
      case 'elect-leaders':
        return this.#elect(request);
    }
  }

  /** Starts moving replicas. If a target's `replicas` is null, cancels the move of that partition instead. */
  async #reassign(
    targets: readonly (TopicPartition & { readonly replicas: readonly number[] | null })[],
    throttle: number | undefined,
    timeoutMs: number,
  ): Promise<void> {
    if (throttle !== undefined) {
      throw new TidemarkError(
        'UNSUPPORTED',
        'The protocol of Kafka cannot limit the speed of a reassignment. Leave out throttleBytesPerSecond, or use cluster.admin in the process that has started the cluster.',
      );
    }
    const topics = Array.from(byTopic(targets), ([name, partitions]) => ({
      name,
      partitions: partitions.map(({ partition: partitionIndex, replicas }) => ({ partitionIndex, replicas })),
    }));
    await this.#changes.request(alterPartitionReassignments, { topics, timeoutMs }, timeoutMs, (response) => [
      response,
      ...response.responses.flatMap(({ partitions }) => partitions),
    ]);
  }

  /** Cancels these moves, or all of them. A move that ends by itself meanwhile is an error only if it was named. */
  #cancel(named: readonly TopicPartition[] | undefined, timeoutMs: number): Promise<void> {
    const cancel = async (): Promise<void> => {
      const partitions = named ?? (await this.#list());
      const targets = partitions.map(({ topic, partition }) => ({ topic, partition, replicas: null }));
      if (targets.length > 0) await this.#reassign(targets, undefined, timeoutMs);
    };
    const hasEnded = (code: ErrorCode): boolean => named === undefined && ENDED_CODES.includes(code);
    return retryTransient(this.#session, cancel, timeoutMs, hasEnded);
  }

  async #resized(topic: string, replicationFactor: number): Promise<PartitionReplicas[]> {
    const { partitions } = await this.#session.currentTopic(topic);
    const load = new Map<number, number>();
    for (const { replicas } of partitions) for (const id of replicas) load.set(id, (load.get(id) ?? 0) + 1);
    const places = this.#session.brokers.map((id) => ({ id, rack: this.#session.rackOf(id) }));
    const replacement = new Replacement(places, load);
    return partitions.map(({ partition, replicas, isr }) => ({
      topic,
      partition,
      replicas:
        replicas.length < replicationFactor
          ? replacement.extend(replicas, replicationFactor)
          : replacement.reduce(replicas, isr, replicationFactor),
    }));
  }

  async #rebalance(request: RebalanceRequest): Promise<Rebalance> {
    const { brokers, throttle, dryRun, timeoutMs } = request;
    if (!this.#session.serves(rebalanceCluster)) return this.#planAndMove(request);
    const requested = { brokers: brokers && [...brokers], throttle, dryRun, timeoutMs };
    const response = await this.#changes.request(rebalanceCluster, requested, timeoutMs, asOutcome, dryRun);
    const { moves, bytes, before, after } = response;
    return { moves, bytes, before, after };
  }

  /** Plans a rebalance in the client and starts its moves, for brokers that leave this to external tools. */
  async #planAndMove({ brokers, throttle, dryRun, timeoutMs }: RebalanceRequest): Promise<Rebalance> {
    const [moving] = await this.#list();
    if (moving !== undefined) throw rebalanceInProgress(moving);
    const plan = await planRebalanceFor(this.#session, brokers);
    if (dryRun) return plan;
    const targets = plan.moves.map(({ topic, partition, after: replicas }) => ({
      topic,
      partition,
      replicas,
    }));
    if (targets.length > 0) await this.#reassign(targets, throttle, timeoutMs);
    // If a partition's new preferred leader already has the data, it can become the leader immediately.
    await this.#elect({ type: 'elect-leaders', topics: undefined, election: 'preferred', timeoutMs });
    return plan;
  }

  /** Lists the reassignments in progress. `progress` is empty, because Kafka's protocol does not report it. */
  async #list(): Promise<Reassignment[]> {
    const response = await this.#changes.request(
      listPartitionReassignments,
      {},
      LIST_TIMEOUT_MS,
      asOutcome,
      true,
    );
    return response.topics.flatMap(({ name: topic, partitions }) =>
      partitions.map(({ partitionIndex: partition, replicas, addingReplicas, removingReplicas }) => ({
        topic,
        partition,
        replicas,
        adding: addingReplicas,
        removing: removingReplicas,
        progress: [],
      })),
    );
  }

  async #elect({ topics, election, timeoutMs }: ElectionRequest): Promise<ElectionResult[]> {
    const requested = topics && (await Promise.all(topics.map((name) => this.#session.currentTopic(name))));
    const topicPartitions =
      requested?.map(({ name, partitions }) => ({
        topic: name,
        partitions: partitions.map((each) => each.partition),
      })) ?? null;
    const request = { electionType: ELECTION_TYPES[election], topicPartitions, timeoutMs };
    const { replicaElectionResults } = await this.#changes.request(
      electLeaders,
      request,
      timeoutMs,
      asOutcome,
    );
    const results: ElectionResult[] = [];
    for (const { topic, partitionResult } of replicaElectionResults) {
      const infos = (await this.#session.metadata.find(topic))?.partitions ?? [];
      for (const { partitionId, errorCode, errorMessage } of partitionResult) {
        const code = responseError(errorCode);
        if (code === 'ELECTION_NOT_NEEDED') continue;
        const isDone = code === 'NONE';
        const leader = leaderOf(infos[partitionId], isDone && election === 'preferred');
        const result = { topic, partition: partitionId, leader };
        results.push(isDone ? result : { ...result, code, error: errorMessage ?? code });
      }
    }
    return results;
  }
}

/**
 * Returns a partition's leader after an election. The metadata may still show the old leader, but after a successful
 * preferred election, the leader is always the first replica.
 */
function leaderOf(info: PartitionInfo | undefined, isPreferred: boolean): number {
  return (isPreferred ? info?.replicas[0] : info?.leader) ?? -1;
}

/**
 * Plans a rebalance for Apache Kafka, whose brokers cannot do that themselves. If `chosen` is given, the plan moves all
 * replicas off the other brokers.
 */
async function planRebalanceFor(
  session: TcpSession,
  chosen: readonly number[] | undefined,
): Promise<Rebalance> {
  const found = await session.metadata.describe(null);
  const { failed, free, sizes } = await describeStorage(session);
  const partitions = found.topics.flatMap(({ name, partitions: infos }) =>
    infos.map(({ partitionIndex: partition, leaderId: leader, replicaNodes: replicas }) => {
      const bytes = Math.max(0, ...replicas.map((id) => sizes.get(`${id} ${name} ${partition}`) ?? 0));
      return { topic: name ?? '', partition, leader, replicas, bytes };
    }),
  );
  const racks = new Map(found.brokers.map(({ nodeId, rack }) => [nodeId, rack]));
  const ids = new Set([...racks.keys(), ...partitions.flatMap(({ replicas }) => replicas)]);
  const absent = chosen?.find((id) => !racks.has(id));
  if (absent !== undefined)
    throw new TidemarkError(
      'INVALID_REPLICA_ASSIGNMENT',
      `Broker ${absent} cannot take replicas, because it is not running. Start it first, or leave it out.`,
    );
  const roleOf = (id: number): BalancedBroker['role'] => {
    if (chosen?.includes(id) === false) return 'draining';
    if (!racks.has(id)) return 'down';
    return failed.has(id) ? 'draining' : 'active';
  };
  const brokers = Array.from(ids, (id) => {
    const freeBytes = free.get(id) ?? Number.POSITIVE_INFINITY;
    return { id, rack: racks.get(id) ?? null, role: roleOf(id), disk: `${id}`, freeBytes };
  });
  return describeRebalance(brokers, partitions, chosen);
}
