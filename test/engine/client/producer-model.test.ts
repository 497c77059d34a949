// A producer against simulated brokers: responses get lost, leaders change and lose uncommitted records,
// replicas are missing. Each acknowledged record must be in the log once, at its acknowledged offset, and in
// order.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { OutboundBatch } from '../../../src/engine/client/link.ts';
import { type ErrorCode, TidemarkError } from '../../../src/engine/common/errors.ts';
import { MAX_IN_FLIGHT_BATCHES } from '../../../src/engine/common/limits.ts';
import {
  readBaseSequence,
  readProducerEpoch,
  readProducerId,
} from '../../../src/engine/log/batch/record-batch.ts';
import { isQuick } from '../../tools/quick.ts';
import { SEED } from '../../tools/seed.ts';
import { seededRandom } from '../log/seeded-random.ts';
import { ProducerBench, type SentBatch, valuesOf } from './producer-fixtures.ts';

interface Written {
  readonly values: readonly string[];
  readonly base: number;
  readonly id: number;
  readonly epoch: number;
  readonly sequence: number;
}

type Random = (below: number) => number;

/** A simulated partition. Every replica has the committed records; the leader may have more. */
class FakePartition {
  readonly log: Written[] = [];
  #committed = 0;
  /** The partition has forgotten the producers of all records before this offset. */
  #forgotten = 0;
  readonly #random: Random;

  constructor(random: Random) {
    this.#random = random;
  }

  get end(): number {
    const last = this.log.at(-1);
    return last === undefined ? 0 : last.base + last.values.length;
  }

  commit(): void {
    this.#committed = this.log.length;
  }

  /** Elects another leader, which has all committed records and perhaps some more. */
  failOver(): void {
    this.log.length = this.#committed + this.#random(this.log.length - this.#committed + 1);
    this.#forgotten = Math.min(this.#forgotten, this.log.length);
  }

  forget(): void {
    this.#forgotten = this.log.length;
  }

  /** Appends a batch as a partition does for an idempotent producer; returns its offset or an error. */
  append(batch: OutboundBatch): number | ErrorCode {
    const { bytes } = batch;
    const id = readProducerId(bytes, 0);
    const epoch = readProducerEpoch(bytes, 0);
    const sequence = readBaseSequence(bytes, 0);
    const known = this.log.slice(this.#forgotten).filter((each) => each.id === id);
    const last = known.at(-1);
    if (last !== undefined && epoch < last.epoch) return 'INVALID_PRODUCER_EPOCH';
    const ofEpoch = known.filter((each) => each.epoch === epoch);
    const original = ofEpoch.slice(-MAX_IN_FLIGHT_BATCHES).find((each) => each.sequence === sequence);
    if (original !== undefined) return original.base;
    const before = ofEpoch.at(-1);
    const expected = before === undefined ? 0 : before.sequence + before.values.length;
    if (sequence !== expected)
      return last === undefined ? 'UNKNOWN_PRODUCER_ID' : 'OUT_OF_ORDER_SEQUENCE_NUMBER';
    const base = this.end;
    this.log.push({ values: valuesOf(batch), base, id, epoch, sequence });
    return base;
  }
}

interface Simulation {
  /** Batches are given up after a short time. */
  readonly isHasty: boolean;
  /** The partition forgets the producer after acknowledging one of its batches. */
  readonly isForgetful: boolean;
}

async function simulate(seed: number, story: string[], { isHasty, isForgetful }: Simulation): Promise<void> {
  const random = seededRandom(seed);
  const deliveryTimeoutMs = isHasty ? 15 : 60_000;
  // In every other run, many records wait for capacity.
  const bufferBytes = seed % 2 === 0 ? 600 : 1 << 20;
  const bench = new ProducerBench({ brokers: 2, batchBytes: 200, bufferBytes, deliveryTimeoutMs });
  const partition = new FakePartition(random);
  let leader = 1;
  let epoch = 0;
  /** The last epoch whose first batch was acknowledged. Forgotten before that, a batch is written twice. */
  let begun = -1;
  const reject = (batch: OutboundBatch, code: ErrorCode): void =>
    batch.fail(new TidemarkError(code, `It was ${code}.`));

  /** The broker's response: an offset or an error. The response to a written batch may be lost or late. */
  const responseTo = ({ broker, epoch: sentIn, original }: SentBatch): number | ErrorCode => {
    const chance = random(100);
    if (broker !== leader || sentIn !== epoch) return 'NOT_LEADER_OR_FOLLOWER';
    if (chance < 6) return 'NOT_ENOUGH_REPLICAS';
    const appended = partition.append(original);
    if (typeof appended === 'string' || chance >= 16) return appended;
    return chance < 10 ? 'BROKER_FAILED' : 'REQUEST_TIMED_OUT';
  };
  const serve = (): void => {
    const sent = bench.sent.shift();
    if (sent === undefined) return;
    const response = responseTo(sent);
    story.push(
      `${sent.values.map((v) => Number.parseInt(v, 10))} #${JSON.stringify(sent.producer)} to ${sent.broker}/${sent.epoch}: ${response}`,
    );
    if (typeof response === 'string') {
      reject(sent.original, response);
    } else {
      partition.commit();
      sent.original.settle(response);
      if (sent.producer.sequence === 0) begun = sent.producer.epoch;
    }
  };
  const failOver = (): void => {
    partition.failOver();
    leader = 3 - leader;
    epoch += 1;
    // A broker that has died or hangs does not respond.
    if (random(2) === 0) for (const { original } of bench.sent.splice(0)) reject(original, 'BROKER_FAILED');
    story.push(`failover to ${leader}/${epoch}, ${partition.log.length} batches`);
    bench.announce(0, { leader, epoch });
  };

  const outcomes: Promise<{ offset: number } | TidemarkError>[] = [];
  let settled = 0;
  for (let step = 0; step < 150 || settled < outcomes.length; step++) {
    assert.ok(step < 100_000, 'a send is stuck');
    const chance = random(100);
    if (step < 150 && chance < 40) {
      const value = `${outcomes.length}`.padEnd(20 + random(150), '.');
      const outcome = bench.producer.send('t', { value }).catch((error) => error);
      outcomes.push(outcome.finally(() => settled++));
    } else if (step < 150 && chance < 47) {
      failOver();
    } else if (isForgetful && chance < 52 && partition.log.at(-1)?.epoch === begun) {
      partition.forget();
      story.push('forgotten');
    } else {
      serve();
    }
    if (random(4) === 0) {
      if (random(8) === 0) bench.clock.advance(random(20));
      await Promise.resolve();
    }
    if (step % 20 === 0) await bench.pass(1);
  }
  check(partition, await Promise.all(outcomes), isHasty || isForgetful);
}

function check(
  partition: FakePartition,
  outcomes: readonly ({ offset: number } | TidemarkError)[],
  mayGiveUp: boolean,
): void {
  const places = new Map<number, number[]>();
  for (const { values, base } of partition.log) {
    for (const [n, value] of values.entries()) {
      const record = Number.parseInt(value, 10);
      places.set(record, [...(places.get(record) ?? []), base + n]);
    }
  }
  let last = -1;
  for (const [record, outcome] of outcomes.entries()) {
    const found = places.get(record) ?? [];
    assert.ok(found.length <= 1, `record ${record} stands at ${found}`);
    if (outcome instanceof TidemarkError) {
      assert.ok(mayGiveUp, `record ${record}: ${outcome}`);
      if (/Nothing was written/.test(outcome.message))
        assert.equal(found, [], `record ${record}: ${outcome}`);
      continue;
    }
    assert.equal(found, [outcome.offset], `record ${record}`);
    assert.ok(outcome.offset > last, `record ${record} at ${outcome.offset} behind ${last}`);
    last = outcome.offset;
  }
}

const ROUNDS = isQuick ? 10 : 100;

const simulations: Readonly<Record<string, Simulation>> = {
  'each record is written once and in order': { isHasty: false, isForgetful: false },
  'each record is written once and in order, or given up after its time': {
    isHasty: true,
    isForgetful: false,
  },
  'each record is written once and in order, or given up, though partitions forget producers': {
    isHasty: false,
    isForgetful: true,
  },
};

for (const [promise, options] of Object.entries(simulations)) {
  test(promise, async () => {
    for (let round = 0; round < ROUNDS; round++) {
      const story: string[] = [];
      try {
        await simulate(SEED + round, story, options);
      } catch (error) {
        throw new Error(`round ${round}: ${(error as Error).message}\n${story.join('\n')}`);
      }
    }
  });
}

test.run();
