// A member in the newer protocol as Kafka's clients behave: it takes what it is assigned, gives up what it is not, and says so.
import type {
  HeartbeatResult,
  MemberHeartbeat,
} from '../../../../src/groups/core/consumer/consumer-group.ts';
import type { GroupTopics } from '../../../../src/groups/core/consumer/target.ts';
import type { GroupError } from '../../../../src/groups/core/membership.ts';
import { GROUP, type TestCoordinator } from '../group-fixtures.ts';

export const CONSUMER_SESSION_MS = 45_000;

export function idOf(topic: string): string {
  return Buffer.from(topic.padEnd(16).slice(0, 16)).toString('base64url');
}

export function topicsOf(counts: Readonly<Record<string, number>>): GroupTopics {
  return new Map(
    Object.entries(counts).map(([name, length]) => [name, { topicId: idOf(name), partitions: { length } }]),
  );
}

/** The coordinator may respond later. */
const PASSING: readonly GroupError[] = ['COORDINATOR_NOT_AVAILABLE', 'NOT_COORDINATOR'];

/** What a member knows of itself, and so says in its next heartbeat. */
export class ConsumerState {
  readonly id: string;
  readonly instanceId: string | null;
  epoch = 0;
  /** As `topic id:partition`. */
  owned = new Set<string>();
  readonly #subscription: Partial<MemberHeartbeat>;
  /** Whether the coordinator may not have heard of everything: the next heartbeat repeats it all. */
  #mustRepeat = true;
  #hasChanged = false;

  constructor(id: string, subscription: Partial<MemberHeartbeat> = { topics: ['t'] }) {
    this.id = id;
    this.instanceId = subscription.instanceId ?? null;
    this.#subscription = subscription;
  }

  request(changes: Partial<MemberHeartbeat> = {}): MemberHeartbeat {
    const isFull = this.#mustRepeat || this.epoch === 0;
    return {
      memberId: this.id,
      epoch: this.epoch,
      instanceId: this.instanceId,
      clientId: 'c',
      clientHost: '/127.0.0.1',
      owned: isFull || this.#hasChanged ? byTopic(this.owned) : undefined,
      ...(isFull ? { rebalanceTimeoutMs: 60_000, ...this.#subscription } : {}),
      ...changes,
    };
  }

  /** Handles the response to the last request, if any. Returns whether the client is still a member. */
  take(result: HeartbeatResult | undefined): boolean {
    if (result === undefined || PASSING.includes(result.error)) {
      this.#mustRepeat = true;
      return true;
    }
    if (result.error !== 'NONE') {
      // It begins anew without partitions.
      this.epoch = 0;
      this.owned.clear();
      return false;
    }
    this.#mustRepeat = false;
    this.#hasChanged = false;
    this.epoch = result.epoch;
    if (result.assigned !== undefined) {
      this.owned = new Set(
        [...result.assigned].flatMap(([topicId, partitions]) =>
          Array.from(partitions.keys(), (partition) => `${topicId}:${partition}`),
        ),
      );
      this.#hasChanged = true;
    }
    return true;
  }
}

export class ConsumerClient extends ConsumerState {
  readonly #coordinator: TestCoordinator;

  constructor(coordinator: TestCoordinator, id: string, subscription?: Partial<MemberHeartbeat>) {
    super(id, subscription);
    this.#coordinator = coordinator;
  }

  /** Sends a heartbeat and takes the response, if it comes at once and is not lost. */
  beat(topics: GroupTopics, options: { isLost?: boolean; changes?: Partial<MemberHeartbeat> } = {}) {
    const outcome: { result?: HeartbeatResult } = {};
    const { shard, nowMs } = this.#coordinator;
    shard.consumerHeartbeat(GROUP, this.request(options.changes), topics, nowMs, (result) => {
      outcome.result = result;
    });
    this.take(options.isLost === true ? undefined : outcome.result);
    return outcome.result;
  }
}

function byTopic(owned: ReadonlySet<string>): ReadonlyMap<string, number[]> {
  const topics = new Map<string, number[]>();
  for (const each of owned) {
    const at = each.lastIndexOf(':');
    const topicId = each.slice(0, at);
    topics.set(topicId, [...(topics.get(topicId) ?? []), Number(each.slice(at + 1))]);
  }
  return topics;
}
