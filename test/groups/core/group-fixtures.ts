// The groups of one partition without a broker: the test commits the records, and moves the time.

import { clusterConfig } from '../../../src/engine/common/cluster-config.ts';
import { decodeShardRecord, encodeShardRecord } from '../../../src/groups/broker/shard-records.ts';
import { matchTopics } from '../../../src/groups/broker/topic-pattern.ts';
import type { Group } from '../../../src/groups/core/group.ts';
import {
  GroupShard,
  type GroupShardServices,
  type ShardRecord,
} from '../../../src/groups/core/group-shard.ts';
import type {
  GroupError,
  JoinRequest,
  JoinResult,
  MemberIdentity,
  SyncResult,
} from '../../../src/groups/core/membership.ts';
import type { CommittedOffset } from '../../../src/groups/core/offsets.ts';
import { steadyClock } from '../../engine/coordinator/environment-fixtures.ts';

export const GROUP = 'g';
export const SESSION_MS = 10_000;
export const REBALANCE_MS = 60_000;

/** The response to a request, once there is one. */
export interface Outcome<T> {
  result?: T;
}

interface StoredRecord {
  readonly key: Uint8Array;
  readonly value: Uint8Array | null;
}

interface Append {
  readonly records: readonly StoredRecord[];
  readonly done: (error: GroupError, nowMs: number) => void;
}

export type CoordinatorOptions = Partial<
  Pick<
    GroupShardServices,
    'initialRebalanceDelayMs' | 'groupMaxSize' | 'offsetsRetentionMs' | 'consumerAssignmentMs'
  >
>;

export class TestCoordinator {
  nowMs = 1_000_000;
  /** Whether records are committed as soon as they are appended. */
  commitsAtOnce = true;
  shard: GroupShard;
  readonly #options: CoordinatorOptions;
  readonly #log: StoredRecord[] = [];
  /** Appended, and not committed yet. */
  readonly #appends: Append[] = [];
  #names = 0;

  constructor(options: CoordinatorOptions = {}) {
    this.#options = options;
    this.shard = this.#newShard();
  }

  get group(): Group {
    return this.shard.classicGroups.get(GROUP) as Group;
  }

  /** Moves the time on in small steps, as a broker looks at its groups. */
  advance(milliseconds: number): void {
    const endMs = this.nowMs + milliseconds;
    while (this.nowMs < endMs) {
      this.nowMs = Math.min(endMs, this.nowMs + 100);
      this.shard.tick(this.nowMs);
    }
  }

  /** Commits what was appended first. With an error it is lost. */
  settle(error: GroupError = 'NONE'): void {
    const append = this.#appends.shift();
    if (append === undefined) throw new Error('nothing was appended');
    if (error === 'NONE') this.#log.push(...append.records);
    append.done(error, this.nowMs);
  }

  get uncommitted(): number {
    return this.#appends.length;
  }

  /** Another coordinator loads the committed records. */
  failOver(): void {
    this.shard.end(this.nowMs);
    this.#appends.length = 0;
    this.shard = this.#newShard();
    for (const { key, value } of this.#log)
      this.shard.replay(decodeShardRecord(key, value, steadyClock) as ShardRecord);
    this.shard.finishLoading(this.nowMs);
  }

  /** Without `needsKnownId`, as old clients join: in one step. */
  join(request: Partial<JoinRequest> = {}): Outcome<JoinResult> {
    const outcome: Outcome<JoinResult> = {};
    const defaults: JoinRequest = {
      memberId: '',
      instanceId: null,
      clientId: 'c',
      clientHost: '/127.0.0.1',
      sessionTimeoutMs: SESSION_MS,
      rebalanceTimeoutMs: REBALANCE_MS,
      protocolType: 'consumer',
      protocols: protocolsOf('range'),
      needsKnownId: false,
    };
    this.shard.join(GROUP, { ...defaults, ...request }, this.nowMs, (result) => {
      outcome.result = result;
    });
    return outcome;
  }

  /** `assignments` by member id make it the request of a leader. */
  sync(
    { memberId, generation }: Pick<JoinResult, 'memberId' | 'generation'>,
    assignments: Readonly<Record<string, string>> = {},
    instanceId: string | null = null,
  ): Outcome<SyncResult> {
    const outcome: Outcome<SyncResult> = {};
    const given = Object.entries(assignments).map(([id, assignment]) => ({
      memberId: id,
      assignment: Buffer.from(assignment),
    }));
    const request = {
      memberId,
      instanceId,
      generation,
      protocolType: null,
      protocol: null,
      assignments: given,
    };
    this.shard.sync(GROUP, request, this.nowMs, (result) => {
      outcome.result = result;
    });
    return outcome;
  }

  heartbeat(
    memberId: string,
    generation = this.group.generation,
    instanceId: string | null = null,
  ): GroupError {
    return this.shard.heartbeat(GROUP, { memberId, instanceId }, generation, this.nowMs);
  }

  /** Returns the errors, once the records are committed. */
  leave(...members: readonly (string | MemberIdentity)[]): readonly GroupError[] {
    const leaving = members.map((each) =>
      typeof each === 'string' ? { memberId: each, instanceId: null } : each,
    );
    const results: GroupError[] = [];
    this.shard.leave(GROUP, leaving, this.nowMs, (errors) => results.push(...errors));
    return results;
  }

  /** Commits an offset of partition 0 of topic t, by default as a client that is no member. */
  commit(offset: number, memberId = '', generation = -1, partition = 0): Outcome<GroupError> {
    const outcome: Outcome<GroupError> = {};
    const value: CommittedOffset = { offset, leaderEpoch: 3, metadata: 'm', committedAtMs: this.nowMs };
    const offsets = [{ topic: 't', partition, value }];
    const commit = { group: GROUP, memberId, instanceId: null, generation, offsets };
    this.shard.commit(commit, this.nowMs, (error) => {
      outcome.result = error;
    });
    return outcome;
  }

  committed(partition = 0): number | undefined {
    return this.shard.offsets.committed(GROUP, 't', partition)?.offset;
  }

  delete(): Outcome<GroupError> {
    const outcome: Outcome<GroupError> = {};
    this.shard.delete(GROUP, (error) => {
      outcome.result = error;
    });
    return outcome;
  }

  /** Brings `count` members into a stable group. Returns their ids; the first is the leader. */
  form(count: number, request: Partial<JoinRequest> = {}): string[] {
    const ids: string[] = [];
    for (let n = 0; n < count; n++) {
      const joined = this.join(request);
      for (const memberId of ids) this.join({ ...request, memberId });
      ids.push(joined.result?.memberId as string);
    }
    this.share(ids);
    return ids;
  }

  /** All members of the present generation fetch their assignments, which are their own ids. */
  share(ids: readonly string[]): void {
    const { generation, leader } = this.group;
    const assignments = Object.fromEntries(ids.map((id) => [id, id]));
    for (const memberId of ids) this.sync({ memberId, generation }, memberId === leader ? assignments : {});
  }

  #newShard(): GroupShard {
    return new GroupShard({
      ...clusterConfig(undefined).groups,
      initialRebalanceDelayMs: 0,
      groupMaxSize: 100,
      offsetsRetentionMs: 1_000_000,
      consumerHeartbeatMs: 500,
      consumerAssignmentMs: 0,
      consumerSessionMs: 45_000,
      matchTopics: (pattern, names) => matchTopics(pattern, names, () => 0),
      ...this.#options,
      newMemberName: () => String(++this.#names),
      append: (records, done) => {
        this.#appends.push({
          records: records.map((record) => encodeShardRecord(record, steadyClock)),
          done,
        });
        if (this.commitsAtOnce) this.settle();
      },
    });
  }
}

export function protocolsOf(...names: readonly string[]): JoinRequest['protocols'] {
  return names.map((name) => ({ name, metadata: Buffer.from(`by ${name}`) }));
}
