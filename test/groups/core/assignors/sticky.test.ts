import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type {
  Assignor,
  Subscriber,
  TopicPartitions,
} from '../../../../src/groups/core/assignors/assignor.ts';
import { cooperativeSticky, sticky } from '../../../../src/groups/core/assignors/sticky.ts';
import * as fc from '../../../tools/fast-check.ts';
import { names, namesOf, rebalancesOf } from './rebalances.ts';

const TOPICS = ['a', 'b', 'c'];
const NOTHING: TopicPartitions = new Map();

/** The members that join a rebalance with the topics of each, and how many partitions every topic has. */
interface Step {
  readonly partitions: readonly number[];
  readonly topics: ReadonlyMap<string, readonly string[]>;
}

function steps(topics: fc.Arbitrary<string[]>): fc.Arbitrary<Step[]> {
  const members = fc.uniqueArray(fc.tuple(fc.constantFrom('m1', 'm2', 'm3', 'm4'), topics), {
    minLength: 1,
    selector: ([id]) => id,
  });
  const partitions = fc.tuple(...TOPICS.map(() => fc.nat(4)));
  const step = fc.record({ partitions, topics: members.map((list) => new Map(list)) });
  return fc.array(step, { minLength: 1, maxLength: 4 });
}

/** Members that remember what they were assigned. */
class Group {
  readonly #assignor: Assignor;
  #assignments: ReadonlyMap<string, TopicPartitions> = new Map();
  #generation = 0;

  constructor(assignor: Assignor) {
    this.#assignor = assignor;
  }

  /** What each member brings along, and what it gets. */
  rebalance({ partitions, topics }: Step): {
    before: Record<string, string[]>;
    after: Record<string, string[]>;
  } {
    const members = [...topics].map(([memberId, subscribed]): Subscriber => {
      const had = this.#assignments.get(memberId);
      const owned = new Map([...(had ?? NOTHING)].filter(([topic]) => subscribed.includes(topic)));
      const generation = had === undefined ? -1 : this.#generation;
      return { memberId, instanceId: null, topics: subscribed, owned, generation };
    });
    this.#generation++;
    this.#assignments = this.#assignor.assign(
      new Map(TOPICS.map((topic, n) => [topic, partitions[n]])),
      members,
    );
    const before = new Map(members.map(({ memberId, owned }) => [memberId, owned]));
    return { before: namesOf(before), after: namesOf(this.#assignments) };
  }
}

function partitionsOf({ partitions }: Step): string[] {
  return TOPICS.flatMap((topic, n) =>
    Array.from({ length: partitions[n] }, (_, number) => `${topic}-${number}`),
  );
}

const unevenness = (sizes: readonly number[]) => sizes.reduce((sum, size) => sum + size ** 2, 0);

/** The least unevenness of all ways to give each partition to a subscriber. */
function leastUnevenness(step: Step): number {
  const members = [...step.topics.values()];
  let ways = new Map([['', members.map(() => 0)]]);
  for (const [topic] of partitionsOf(step)) {
    const takers = members.flatMap((topics, n) => (topics.includes(topic) ? [n] : []));
    if (takers.length === 0) continue;
    const next = [...ways.values()].flatMap((sizes) => takers.map((n) => sizes.with(n, sizes[n] + 1)));
    ways = new Map(next.map((sizes) => [sizes.join(), sizes]));
  }
  return Math.min(...[...ways.values()].map(unevenness));
}

/** Every partition has one owner, which subscribes to it, and the shares are as even as they can be. */
function checkComplete(step: Step, after: Record<string, string[]>): void {
  const subscribed = new Set([...step.topics.values()].flat());
  const expected = partitionsOf(step).filter(([topic]) => subscribed.has(topic));
  assert.equal(Object.values(after).flat().sort(), expected);
  for (const [member, topics] of step.topics)
    assert.ok(after[member].every(([topic]) => topics.includes(topic)));
  assert.is(unevenness(Object.values(after).map(({ length }) => length)), leastUnevenness(step));
}

test('sticky shares are as even as the subscriptions allow, and a second rebalance changes nothing', () => {
  fc.assert(
    fc.property(steps(fc.subarray(TOPICS)), (all) => {
      const group = new Group(sticky);
      for (const step of all) {
        const { after } = group.rebalance(step);
        checkComplete(step, after);
        assert.equal(group.rebalance(step).after, after);
      }
    }),
  );
});

test('sticky moves no partition without need where all members have the same topics', () => {
  const falling = (sizes: number[]) => sizes.sort((one, other) => other - one);
  fc.assert(
    fc.property(steps(fc.constant(TOPICS)), (all) => {
      const group = new Group(sticky);
      for (const step of all) {
        const { before, after } = group.rebalance(step);
        const existing = new Set(partitionsOf(step));
        const ids = Object.keys(after);
        const had = falling(ids.map((id) => before[id].filter((name) => existing.has(name)).length));
        const sizes = falling(ids.map((id) => after[id].length));
        const kept = ids.flatMap((id) => after[id].filter((name) => before[id].includes(name)));
        assert.is(
          kept.length,
          had.reduce((sum, size, n) => sum + Math.min(size, sizes[n]), 0),
        );
      }
    }),
  );
});

test('cooperative-sticky moves a partition after its owner gave it up, and ends after two rounds', () => {
  fc.assert(
    fc.property(steps(fc.subarray(TOPICS)), (all) => {
      const group = new Group(cooperativeSticky);
      for (const step of all) {
        const first = group.rebalance(step);
        for (const [taker, taken] of Object.entries(first.after))
          for (const [owner, owned] of Object.entries(first.before))
            if (owner !== taker)
              assert.equal(
                taken.filter((name) => owned.includes(name)),
                [],
              );
        const second = group.rebalance(step);
        checkComplete(step, second.after);
        for (const [member, owned] of Object.entries(second.before))
          assert.ok(owned.every((name) => second.after[member].includes(name)));
      }
    }),
  );
});

const rebalancesOfJava = [sticky, cooperativeSticky].flatMap((assignor) =>
  rebalancesOf('kafka-clients-4.4.0.json', assignor.name).map((rebalance) => ({ ...rebalance, assignor })),
);

test('a new group gets the assignments that the Java client gives it', () => {
  const first = rebalancesOfJava.filter(({ members }) => members.every(({ owned }) => owned.size === 0));
  assert.ok(first.length > 20);
  for (const { assignor, name, partitionCounts, members, expected } of first)
    assert.equal(namesOf(assignor.assign(partitionCounts, members)), namesOf(expected), name);
});

test('members with the same topics keep the partitions that they keep with the Java client', () => {
  const alike = rebalancesOfJava.filter(
    ({ members }) => new Set(members.map(({ topics }) => topics.join())).size === 1,
  );
  assert.ok(alike.length > 60);
  for (const { assignor, name, partitionCounts, members, expected } of alike) {
    const ours = assignor.assign(partitionCounts, members);
    for (const { memberId, owned } of members) {
      const had = names(owned);
      const [kept, keptByJava] = [ours, expected].map((each) =>
        names(each.get(memberId) ?? NOTHING).filter((partition) => had.includes(partition)),
      );
      assert.equal(kept, keptByJava, `${assignor.name}, ${name}, ${memberId}`);
    }
  }
});

test('new partitions move, through several members if need be, before one that its member has', () => {
  const member = (memberId: string, topics: string[], owned = NOTHING) => {
    return { memberId, instanceId: null, topics, owned, generation: 1 };
  };
  const members = [
    member('m1', ['a', 'c'], new Map([['a', [0]]])),
    member('m2', ['b', 'c']),
    member('m3', ['a', 'b']),
  ];
  const partitionCounts = new Map(TOPICS.map((topic) => [topic, 1]));
  assert.equal(namesOf(sticky.assign(partitionCounts, members)), { m1: ['a-0'], m2: ['c-0'], m3: ['b-0'] });
});

function claim(memberId: string, generation: number, partitions: number[]): Subscriber {
  return { memberId, instanceId: null, topics: ['a'], owned: new Map([['a', partitions]]), generation };
}

test('of two members that claim a partition, the one of the later generation keeps it', () => {
  const members = [claim('m1', 3, [0, 1]), claim('m2', 4, [1, 2])];
  for (const { assign } of [sticky, cooperativeSticky])
    assert.equal(namesOf(assign(new Map([['a', 3]]), members)), { m1: ['a-0'], m2: ['a-1', 'a-2'] });
});

test('a partition that two members claim in one generation goes to neither until they gave it up', () => {
  const members = [claim('m1', 4, [0, 1]), claim('m2', 4, [1, 2])];
  const assignments = cooperativeSticky.assign(new Map([['a', 3]]), members);
  assert.equal(namesOf(assignments), { m1: ['a-0'], m2: ['a-2'] });
});

test.run();
