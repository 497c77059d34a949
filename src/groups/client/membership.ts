import { type ErrorCode, TidemarkError } from '../../engine/common/errors.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { CoordinatorClient } from '../../rpc/client/coordinator-client.ts';
import type { Decoded } from '../../rpc/protocol/schema/message.ts';
import type { Assignor, TopicPartitions } from '../core/assignors/assignor.ts';
import { CONSUMER_PROTOCOL } from '../protocol/consumer-protocol.ts';
import { heartbeat, joinGroup, leaveGroup, syncGroup } from '../protocol/groups.ts';
import { decodeAssignment, decodeSubscription, encodeAssignment, encodeSubscription } from './protocol.ts';

export interface MembershipOptions {
  readonly instanceId: string | null;
  readonly sessionTimeoutMs: number;
  /** How long the others wait for this member when a rebalance begins. */
  readonly rebalanceTimeoutMs: number;
  readonly heartbeatEveryMs: number;
  /** The assignors that this member supports, the preferred one first. */
  readonly assignors: readonly Assignor[];
  readonly rack: string | null;
}

/** What the membership needs of its consumer. */
export interface MembershipHost {
  /** Resolves to the topics that this member wants to read, once it has looked for them. */
  topics(): Promise<readonly string[]>;
  /** How many partitions these topics have; topics that do not exist are left out. */
  partitionCounts(topics: readonly string[]): Promise<ReadonlyMap<string, number>>;
  /**
   * Resolves once the work on these partitions is finished and committed: another member may get them then.
   */
  revoke(partitions: TopicPartitions): Promise<void>;
  /** The partitions belong to other members already: nothing can be committed any more. */
  lose(): void;
  assign(partitions: TopicPartitions): Promise<void>;
  /** The membership has ended with an error that does not pass by itself. */
  failed(error: TidemarkError): void;
}

/** The member that commits offsets, and its generation. */
export interface MemberIdentity {
  readonly memberId: string;
  readonly generation: number;
}

const NOTHING: TopicPartitions = new Map();
/**
 * Added to the rebalance timeout, within which the coordinator answers. It covers the network and a failover.
 */
const ANSWER_MS = 10_000;
const RETRY_MS = 100;
/**
 * How long to try to leave the group: enough for a failover. Without the request, the other members wait for
 * the end of the session.
 */
const LEAVE_MS = 3_000;

/**
 * A consumer's membership in its group. It joins, gets its partitions, and sends heartbeats until the group
 * rebalances; then it joins again. Heartbeats do not depend on the handler: they go on while records are
 * being processed.
 */
export class Membership {
  readonly #client: CoordinatorClient;
  readonly #options: MembershipOptions;
  readonly #host: MembershipHost;
  #memberId = '';
  #generation = -1;
  #owned: TopicPartitions = NOTHING;
  /** While 'leaving', it finishes its work, and is still a member. */
  #state: 'joining' | 'stable' | 'leaving' | 'left' = 'joining';
  /** Topics have changed since this member told the group about them. */
  #isOutdated = false;
  /** Ends the wait of #stable(). */
  #interrupt: (error: ErrorCode) => void = () => undefined;

  constructor(client: CoordinatorClient, options: MembershipOptions, host: MembershipHost) {
    this.#client = client;
    this.#options = options;
    this.#host = host;
    void this.#run();
    void this.#beat();
  }

  get identity(): MemberIdentity {
    return { memberId: this.#memberId, generation: this.#generation };
  }

  /** Topics or their partitions have changed: the group shares them out again. */
  rejoin(): void {
    this.#isOutdated = true;
    this.#interrupt('REBALANCE_IN_PROGRESS');
  }

  /**
   * Gives up all partitions, and tells the coordinator, so that the others need not wait for the end of the
   * session.
   */
  async leave(): Promise<void> {
    if (this.#isLeaving) return;
    this.#state = 'leaving';
    this.#interrupt('NONE');
    await this.#host.revoke(this.#owned);
    this.#state = 'left';
    await this.#signOff();
  }

  /** A static member keeps its partitions for its return, until its session ends. */
  async #signOff(): Promise<void> {
    if (this.#memberId === '' || this.#options.instanceId !== null) return;
    const members = [{ memberId: this.#memberId, groupInstanceId: null }];
    await this.#client
      .send(leaveGroup, { groupId: this.#client.key, members }, { timeoutMs: LEAVE_MS, errorOf: leaveError })
      .catch(() => undefined);
  }

  get #isLeaving(): boolean {
    return this.#state === 'leaving' || this.#state === 'left';
  }

  get #isCooperative(): boolean {
    return this.#options.assignors.every(({ isCooperative }) => isCooperative);
  }

  async #run(): Promise<void> {
    while (!this.#isLeaving) {
      try {
        const assignment = await this.#join();
        if (this.#isLeaving) return;
        const isSettled = assignment !== undefined && (await this.#adopt(assignment));
        if (isSettled && !this.#isLeaving && !this.#isOutdated) this.#react(await this.#stable());
      } catch (error) {
        if (this.#isLeaving) return;
        if (!(error instanceof TidemarkError) || !error.retriable) {
          this.#state = 'left';
          this.#host.lose();
          this.#host.failed(error as TidemarkError);
          return;
        }
        await pause(systemClock, RETRY_MS);
      }
    }
  }

  /** Resolves when the group rebalances, or has given this member up. */
  #stable(): Promise<ErrorCode> {
    this.#state = 'stable';
    return new Promise((resolve) => {
      this.#interrupt = (error) => {
        this.#interrupt = () => undefined;
        if (!this.#isLeaving) this.#state = 'joining';
        resolve(error);
      };
    });
  }

  #react(error: ErrorCode): void {
    switch (error) {
      case 'NONE':
      case 'REBALANCE_IN_PROGRESS':
        return;
      case 'UNKNOWN_MEMBER_ID':
      case 'ILLEGAL_GENERATION':
        // The group went on without this member: its partitions have new owners.
        this.#host.lose();
        this.#owned = NOTHING;
        this.#generation = -1;
        if (error === 'UNKNOWN_MEMBER_ID') this.#memberId = '';
        return;
      default:
        throw new TidemarkError(error, sentenceOf(error, this.#client.key, this.#options));
    }
  }

  async #beat(): Promise<void> {
    const { heartbeatEveryMs, instanceId, sessionTimeoutMs } = this.#options;
    for (;;) {
      await pause(systemClock, heartbeatEveryMs);
      if (this.#state === 'left') return;
      const { memberId, generation } = this.identity;
      // Heartbeats also go on during a rebalance, because a member may take longer than a session to finish
      // its work.
      if (generation < 0) continue;
      const request = {
        groupId: this.#client.key,
        generationId: generation,
        memberId,
        groupInstanceId: instanceId,
      };
      try {
        const options = { timeoutMs: sessionTimeoutMs, isOver: () => this.#state === 'left' };
        const { error } = await this.#client.send(heartbeat, request, options);
        if (error !== 'NONE' && generation === this.#generation) this.#interrupt(error);
      } catch {
        // The next heartbeat tries again. If none gets through, the session ends, and the next answer says
        // so.
      }
    }
  }

  /** Returns the new assignment, or undefined if this attempt came to nothing. */
  async #join(): Promise<TopicPartitions | undefined> {
    const { assignors, instanceId, sessionTimeoutMs, rebalanceTimeoutMs, rack } = this.#options;
    if (!this.#isCooperative && this.#owned.size > 0) await this.#host.revoke(this.#owned);
    const topics = await this.#host.topics();
    if (this.#isLeaving) return undefined;
    this.#isOutdated = false;
    const subscription = {
      topics,
      owned: this.#owned,
      generation: this.#generation,
      keepsOwned: this.#isCooperative,
      rack,
    };
    const { response, error } = await this.#client.send(
      joinGroup,
      {
        groupId: this.#client.key,
        sessionTimeoutMs,
        rebalanceTimeoutMs,
        memberId: this.#memberId,
        groupInstanceId: instanceId,
        protocolType: CONSUMER_PROTOCOL,
        protocols: assignors.map(({ name }) => ({ name, metadata: encodeSubscription(name, subscription) })),
      },
      { timeoutMs: rebalanceTimeoutMs + ANSWER_MS, isOver: () => this.#isLeaving },
    );
    if (error === 'MEMBER_ID_REQUIRED') {
      this.#memberId = response.memberId;
      // The member left before it had an id. Without signing off, the group would wait for it to join.
      if (this.#state === 'left') await this.#signOff();
      return undefined;
    }
    if (error !== 'NONE') {
      this.#react(error);
      return undefined;
    }
    this.#memberId = response.memberId;
    this.#generation = response.generationId;
    return this.#sync(response);
  }

  async #sync(joined: Decoded<typeof joinGroup.response>): Promise<TopicPartitions | undefined> {
    const isLeader = joined.leader === joined.memberId && !joined.skipAssignment;
    const request = {
      groupId: this.#client.key,
      generationId: joined.generationId,
      memberId: joined.memberId,
      groupInstanceId: this.#options.instanceId,
      protocolType: CONSUMER_PROTOCOL,
      protocolName: joined.protocolName,
      assignments: isLeader ? await this.#shareOut(joined) : [],
    };
    const timeoutMs = this.#options.rebalanceTimeoutMs + ANSWER_MS;
    const options = { timeoutMs, isOver: () => this.#isLeaving };
    const { response, error } = await this.#client.send(syncGroup, request, options);
    if (error === 'NONE') return decodeAssignment(response.assignment);
    this.#react(error);
    return undefined;
  }

  /** Assigns the partitions to all members. Only the leader of the group does this. */
  async #shareOut({ protocolName, members }: Decoded<typeof joinGroup.response>) {
    const assignor = this.#options.assignors.find(({ name }) => name === protocolName) as Assignor;
    const subscribers = members.map(({ memberId: id, groupInstanceId: instanceId, metadata }) =>
      decodeSubscription(assignor.name, { id, instanceId, metadata }),
    );
    const topics = new Set(subscribers.flatMap((each) => each.topics));
    const assigned = assignor.assign(await this.#host.partitionCounts([...topics]), subscribers);
    return members.map(({ memberId }) => ({
      memberId,
      assignment: encodeAssignment(assignor.name, assigned.get(memberId) ?? NOTHING),
    }));
  }

  /**
   * Takes over an assignment. Returns false if another rebalance has to follow, in which others get what was
   * given up here.
   */
  async #adopt(assignment: TopicPartitions): Promise<boolean> {
    const removed = without(this.#owned, assignment);
    const added = this.#isCooperative ? without(assignment, this.#owned) : assignment;
    const isGivingUp = this.#isCooperative && removed.size > 0;
    if (isGivingUp) {
      await this.#host.revoke(removed);
      this.#owned = without(this.#owned, removed);
    }
    await this.#host.assign(added);
    // Set only now: if assign() has failed, the next assignment has to add these partitions again.
    this.#owned = assignment;
    return !isGivingUp;
  }
}

/**
 * The error of the whole response, or of its only member. If the coordinator could not store the change, the
 * next one has to be told.
 */
function leaveError({ errorCode, members }: Decoded<typeof leaveGroup.response>): number {
  return errorCode || (members[0]?.errorCode ?? 0);
}

/** The partitions of `all` that are not in `others`. */
function without(all: TopicPartitions, others: TopicPartitions): TopicPartitions {
  const rest = new Map<string, number[]>();
  for (const [topic, partitions] of all) {
    const left = partitions.filter((partition) => !others.get(topic)?.includes(partition));
    if (left.length > 0) rest.set(topic, left);
  }
  return rest;
}

function sentenceOf(error: ErrorCode, group: string, { assignors, instanceId }: MembershipOptions): string {
  switch (error) {
    case 'FENCED_INSTANCE_ID':
      return `Another member of group '${group}' has joined with the instanceId '${instanceId}'. Give each member an id of its own.`;
    case 'INCONSISTENT_GROUP_PROTOCOL':
      return `The other members of group '${group}' support none of the assignors ${assignors.map(({ name }) => name).join(', ')}. Choose one of theirs with the option assignors.`;
    case 'GROUP_MAX_SIZE_REACHED':
      return `Group '${group}' has as many members as group.max.size allows.`;
    default:
      return `Group '${group}' rejected this consumer: ${error}.`;
  }
}
