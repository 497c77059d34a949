import type { FetchClient, HandlerHost } from '../../engine/broker/api/handler-host.ts';
import type { MetadataCache } from '../../engine/broker/api/metadata-cache.ts';
import { type ErrorCode, TidemarkError } from '../../engine/common/errors.ts';
import { coordinatorPartition, OFFSETS_TOPIC } from '../../engine/core/coordinator-partition.ts';
import type { GroupCoordinator } from '../../groups/broker/group-coordinator.ts';
import type { GroupShard } from '../../groups/core/group-shard.ts';
import type { GroupError } from '../../groups/core/membership.ts';
import type { FetchSession } from '../../kafka/broker/api/fetch-session.ts';
import type { Login } from '../../kafka/broker/api/login.ts';
import type { QueueHost } from '../../queue/broker/queue-host.ts';
import type { TransactionHost } from '../../transactions/broker/transaction-host.ts';
import type { TopicPartitions } from '../../transactions/core/transaction.ts';
import type { TransactionShard } from '../../transactions/core/transaction-shard.ts';
import type { Api } from '../protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../protocol/schema/types.ts';
import type { Rights } from './rights.ts';

const PARTS_AT_ONCE = 100;

/** The sender of a request: a thread of this process, another broker, or a client in another process. */
export interface RequestClient {
  readonly clientHost: string;
  /** Functions that cancel the client's long polls. They are called when its connection closes. */
  readonly waits: Set<() => void>;
  /**
   * The partition of the internal topic that stores the group or transactional id of the request, or -1 if it
   * has neither. Undefined if the broker has to find the partition.
   */
  readonly coordinatorPartition?: number;
  /** Closes the connection. This is the only way to report an error to a client that expects no response. */
  end(): void;
}

/** A client in another process. */
export interface RemoteClient extends RequestClient, FetchClient {
  readonly cluster: MetadataCache;
  /**
   * The client's identity: 'User:alice', 'User:CN=alice' from a certificate, or 'User:ANONYMOUS' without a
   * login.
   */
  readonly principal: string;
  /** Undefined if clients need no login. */
  readonly login: Login | undefined;
  readonly session: FetchSession;
  /** Returns memory for a large part of an answer. It is used again once the answer is sent. */
  bufferFor(bytes: number): Buffer;
  /** Stops taking requests from this client for `delayMs`. */
  holdUp(delayMs: number): void;
}

/** What a handler gets besides the body of the request. */
export interface RequestContext {
  readonly version: number;
  readonly clientId: string;
  readonly client: RequestClient;
  /** Undefined if the client may do everything. */
  rights: Rights | undefined;
  readonly host: HandlerHost;
  /** Returns the time of the broker's steady clock, which does not jump when the system's clock is set. */
  nowMs(): number;
  /** Returns what the broker knows of the cluster. Rejects if the main thread does not answer. */
  metadata(): Promise<MetadataCache>;
  /** Undefined for clients in this process. They store the topic's id with their offsets themselves. */
  readonly cluster: MetadataCache | undefined;
  readonly groups: GroupCoordinator;
  /** Returns the shard that holds the group, or an error if this broker cannot serve the group now. */
  shardOf(group: string): GroupShard | GroupError;
  /** Does the same as shardOf(), but for requests that only read. */
  shardToRead(group: string): GroupShard | GroupError;
  readonly transactions: TransactionHost;
  /** Returns the shard that holds the transactional id, or an error if this broker cannot serve it now. */
  transactionsOf(transactionalId: string): TransactionShard | ErrorCode;
  readonly queues: QueueHost;
  /** The number of bytes in this request's batches after decompression. */
  readonly unpacked: { bytes: number };
  /** Reports an exception that was thrown after the handler returned. */
  failed(error: unknown): void;
  /** Finishes the request without a response, for clients that expect none. */
  skipAnswer(): void;
}

/** The context of handlers that serve only clients in other processes. */
export interface RemoteContext extends RequestContext {
  readonly client: RemoteClient;
  readonly cluster: MetadataCache;
}

export interface RequestHandler<
  Context extends RequestContext = RequestContext,
  Q extends Fields = Fields,
  A extends Fields = Fields,
> {
  readonly api: Api<Q, A>;
  readonly minVersion: number;
  readonly maxVersion: number;
  /** Calls `answer` once, before it returns or later. */
  handle(context: Context, request: Message<Q>, answer: (response: Partially<Message<A>>) => void): void;
  /**
   * Returns the response to a request in an unsupported version. It is sent in version 0, which every client
   * can read. Without this function, the client gets only an error.
   */
  readonly unsupported?: () => Partially<Message<A>>;
}

/** The handlers of the APIs that a client may use, by API key. */
export type RequestHandlers = ReadonlyMap<number, RequestHandler>;

/** Creates a handler. Only the handlers in remote-handlers.ts can rely on a RemoteContext. */
export function handler<Q extends Fields, A extends Fields, Context extends RequestContext = RequestContext>(
  api: Api<Q, A>,
  handle: RequestHandler<Context, Q, A>['handle'],
  maxVersion = api.maxVersion,
  minVersion = api.minVersion,
): RequestHandler {
  return { api, minVersion, maxVersion, handle } as unknown as RequestHandler;
}

/** Creates a handler for requests that may have to ask the main thread. */
export function asyncHandler<Q extends Fields, A extends Fields, Context extends RequestContext>(
  api: Api<Q, A>,
  respond: (context: Context, request: Message<Q>) => Promise<Partially<Message<A>>>,
  maxVersion = api.maxVersion,
): RequestHandler {
  const handle: RequestHandler<Context, Q, A>['handle'] = (context, request, answer) => {
    respond(context, request).then(answer).catch(context.failed);
  };
  return handler(api, handle, maxVersion);
}

/**
 * Carries out each part of a request, when parts may have to ask the main thread. A request may have tens of
 * thousands of parts, so other requests get their turn in between.
 */
export async function inTurn<Part, Result>(
  parts: readonly Part[],
  act: (part: Part) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  for (let from = 0; from < parts.length; from += PARTS_AT_ONCE)
    results.push(...(await Promise.all(parts.slice(from, from + PARTS_AT_ONCE).map(act))));
  return results;
}

/** Does the same as inTurn(), for each partition of the topics. */
export async function partitionsInTurn<Partition, Result>(
  topics: readonly { readonly name: string; readonly partitions: readonly Partition[] }[],
  act: (topic: string, partition: Partition) => Promise<Result>,
): Promise<{ readonly name: string; readonly partitions: Result[] }[]> {
  const parts = topics.flatMap(({ name, partitions }) =>
    partitions.map((partition) => ({ name, partition })),
  );
  const results = await inTurn(parts, ({ name, partition }) => act(name, partition));
  let end = 0;
  return topics.map(({ name, partitions: { length } }) => {
    end += length;
    return { name, partitions: results.slice(end - length, end) };
  });
}

/** Returns what the broker knows of the cluster, or undefined if the main thread does not answer. */
export async function clusterOf(context: RequestContext): Promise<MetadataCache | undefined> {
  if (context.cluster !== undefined) return context.cluster;
  try {
    return await context.metadata();
  } catch (error) {
    if (!(error instanceof TidemarkError)) throw error;
    return undefined;
  }
}

/**
 * Returns the partition of __consumer_offsets that stores a group, or undefined if the topic cannot be
 * created now.
 */
export async function offsetsPartitionOf(
  context: RequestContext,
  group: string,
): Promise<TopicPartitions | undefined> {
  try {
    const partitions = (await (await context.metadata()).provide(OFFSETS_TOPIC))?.partitions;
    if (partitions === undefined) return undefined;
    return { topic: OFFSETS_TOPIC, partitions: [coordinatorPartition(group, partitions.length)] };
  } catch (error) {
    if (!(error instanceof TidemarkError)) throw error;
    return undefined;
  }
}

/** Returns the shard for a member's request. A group without a name can have offsets, but no members. */
export function shardOfMembers(
  context: RequestContext,
  group: string,
): GroupShard | GroupError | 'INVALID_GROUP_ID' {
  return group === '' ? 'INVALID_GROUP_ID' : context.shardOf(group);
}

/**
 * Returns the id that brokers use for a partition. The replicas are searched too, because a broker may hold a
 * new partition before its metadata cache has it.
 */
export function partitionIdOf(
  { cluster, host }: Pick<RemoteContext, 'cluster' | 'host'>,
  topic: string,
  partition: number,
): number | undefined {
  return cluster.topics.get(topic)?.partitions[partition]?.id ?? host.replicaOf(topic, partition)?.id;
}

/**
 * Returns the current leader if the client asked the wrong broker. This saves the client a metadata request
 * (KIP-951).
 */
export function currentLeaderOf(
  { cluster }: Pick<RemoteContext, 'cluster'>,
  topic: string,
  partition: number,
  error: ErrorCode,
): { readonly leaderId: number; readonly leaderEpoch: number } | undefined {
  const info = cluster.topics.get(topic)?.partitions[partition];
  const isOutdated = error === 'NOT_LEADER_OR_FOLLOWER' || error === 'FENCED_LEADER_EPOCH';
  if (!isOutdated || info === undefined || !cluster.brokers.has(info.leader)) return undefined;
  return { leaderId: info.leader, leaderEpoch: info.epoch };
}

/** Returns the addresses of the leaders that a response names. */
export function endpointsOf(
  { cluster }: Pick<RemoteContext, 'cluster'>,
  leaders: Iterable<number>,
): { readonly nodeId: number; readonly host: string; readonly port: number; readonly rack: string | null }[] {
  return [...new Set(leaders)].flatMap((leader) => {
    const broker = cluster.brokers.get(leader);
    return broker === undefined
      ? []
      : [{ nodeId: leader, host: broker.host, port: broker.port, rack: broker.rack }];
  });
}
