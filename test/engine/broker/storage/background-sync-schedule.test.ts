// When a broker starts the syncs of its logs, on simulated time.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BackgroundSync } from '../../../../src/engine/broker/storage/background-sync.ts';
import { KIB, MIB, SYNC_INTERVAL_MS, SYNC_STEP_BYTES } from '../../../../src/engine/common/limits.ts';
import type { Replica } from '../../../../src/engine/core/replication/replica.ts';
import { FakeClock } from '../../coordinator/environment-fixtures.ts';

interface Sync {
  readonly log: number;
  readonly atMs: number;
  readonly bytes: number;
  /** The age of the oldest write that it covers. */
  readonly ageMs: number;
}

/** Logs on a disk whose syncs take no time. */
class Logs {
  readonly syncs: Sync[] = [];
  timers = 0;
  unsyncedSinceMs: number | undefined;
  readonly #clock = new FakeClock();
  readonly #startMs = this.#clock.nowMs();
  readonly #background: BackgroundSync;
  readonly #replicas: Replica[];
  readonly #unsynced = new Map<number, { sinceMs: number; bytes: number }>();

  constructor(count: number) {
    const clock = this.#clock;
    const schedule = clock.schedule.bind(clock);
    clock.schedule = (delayMs, callback) => {
      this.timers++;
      return schedule(delayMs, callback);
    };
    this.#background = new BackgroundSync(
      { clock, onUnsyncedSince: (sinceMs) => (this.unsyncedSinceMs = sinceMs) },
      { onSynced: () => undefined, onError: (error) => assert.unreachable(String(error)) },
    );
    const unsynced = this.#unsynced;
    this.#replicas = Array.from({ length: count }, (_, id) => {
      const log = {
        get isSynced() {
          return !unsynced.has(id);
        },
        sync: async () => {
          const { sinceMs = 0, bytes = 0 } = unsynced.get(id) ?? {};
          unsynced.delete(id);
          this.syncs.push({ log: id, atMs: this.#nowMs, bytes, ageMs: this.#nowMs - sinceMs });
        },
      };
      return { state: 'online', log } as unknown as Replica;
    });
  }

  get #nowMs(): number {
    return this.#clock.nowMs() - this.#startMs;
  }

  write(log: number, bytes: number): void {
    const { sinceMs = this.#nowMs, bytes: before = 0 } = this.#unsynced.get(log) ?? {};
    this.#unsynced.set(log, { sinceMs, bytes: before + bytes });
    this.#background.add(this.#replicas[log], bytes);
  }

  /** Calls `load` once per millisecond. */
  async run(durationMs: number, load: (nowMs: number) => void = () => undefined): Promise<void> {
    for (let passedMs = 0; passedMs < durationMs; passedMs++) {
      load(this.#nowMs);
      await this.#background.whenIdle();
      this.#clock.advance(1);
      await this.#background.whenIdle();
    }
  }

  /** The most bytes that were given to the disk within ten milliseconds. */
  get largestBurst(): number {
    const bursts = new Map<number, number>();
    for (const { atMs, bytes } of this.syncs) {
      const slot = Math.floor(atMs / 10);
      bursts.set(slot, (bursts.get(slot) ?? 0) + bytes);
    }
    return Math.max(...bursts.values());
  }

  /** Ends the load, and checks that no write has waited for longer than the interval. */
  async drain(): Promise<void> {
    await this.run(SYNC_INTERVAL_MS);
    assert.equal([this.#unsynced.size, this.unsyncedSinceMs], [0, undefined]);
    for (const { ageMs } of this.syncs) assert.ok(ageMs <= SYNC_INTERVAL_MS, `${ageMs} ms`);
  }
}

test('an idle broker neither syncs nor sets a timer, also after a load', async () => {
  const logs = new Logs(10);
  await logs.run(3_000);
  assert.equal([logs.syncs.length, logs.timers], [0, 0]);
  await logs.run(100, () => logs.write(0, 100 * KIB));
  await logs.drain();
  const before = [logs.syncs.length, logs.timers];
  await logs.run(3_000);
  assert.equal([logs.syncs.length, logs.timers], before);
});

test('a busy log is synced as soon as it has a step of unsynced bytes', async () => {
  const logs = new Logs(1);
  await logs.run(2_000, () => logs.write(0, SYNC_STEP_BYTES / 8));
  assert.equal(
    logs.syncs.map(({ atMs, bytes }) => [atMs, bytes]),
    Array.from({ length: 250 }, (_, n) => [8 * n + 7, SYNC_STEP_BYTES]),
  );
  await logs.drain();
});

for (const count of [1, 1_000]) {
  test(`under a light load, each of ${count} logs is synced a second after its first unsynced write`, async () => {
    const logs = new Logs(count);
    await logs.run(5_000, (nowMs) => logs.write((7 * nowMs) % count, 1_000));
    await logs.drain();
    assert.is(logs.syncs.length, 5 * count);
    assert.ok(logs.syncs.every(({ ageMs }) => ageMs === SYNC_INTERVAL_MS));
  });
}

for (const count of [3, 30, 1_000]) {
  test(`a heavy load on ${count} logs reaches the disk in a steady flow, with few additional syncs`, async () => {
    const logs = new Logs(count);
    const seconds = 4;
    // Each log gets its share of 100 MiB per second every 10 ms, so that all would fall due together.
    await logs.run(1_000 * seconds, (nowMs) => {
      for (let log = nowMs % 10; log < count; log += 10) logs.write(log, Math.round(MIB / count));
    });
    assert.ok(logs.largestBurst <= 4 * MIB, `${logs.largestBurst} bytes`);
    assert.ok(logs.syncs.length <= seconds * (count + 100), `${logs.syncs.length} syncs`);
    await logs.drain();
  });
}

test('beside a busy log, quiet ones are synced about once per second', async () => {
  const logs = new Logs(1_000);
  await logs.run(4_000, (nowMs) => {
    logs.write(0, 100 * KIB);
    for (let log = 1 + (nowMs % 10); log < 1_000; log += 10) logs.write(log, 10);
  });
  assert.ok(logs.largestBurst <= 2 * MIB, `${logs.largestBurst} bytes`);
  const quiet = logs.syncs.filter(({ log }) => log > 0).length;
  assert.ok(quiet <= 4 * 1_050, `${quiet} syncs`);
  await logs.drain();
});

test.run();
