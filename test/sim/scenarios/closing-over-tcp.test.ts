// What a client over TCP sees if the cluster closes in the middle of its call.
// only in test:all: it simulates many clusters
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Client, TidemarkError } from '../../../src/index.ts';
import { numbered } from '../../cluster/helpers.ts';
import { isSampled } from '../../tools/quick.ts';
import { SEED } from '../../tools/seed.ts';
import { Dice } from '../dice.ts';
import { simulate, sleep, until } from './fixtures.ts';

const RECORDS = 100;
const CLIENTS = 4;
const SEEDS = isSampled ? 6 : 30;

const CALLS: Record<string, (client: Client, n: number) => Promise<unknown>> = {
  deleteRecords: ({ admin }, n) => admin.deleteRecords('t', { 0: Math.min(n, RECORDS) }),
  createTopic: ({ admin }, n) => admin.createTopic(`new-${n}`),
  alterTopicConfig: ({ admin }, n) => admin.alterTopicConfig('t', { set: { 'retention.ms': 1e9 + n } }),
  'a send that creates its topic': (client, n) =>
    client.producer({ deliveryTimeoutMs: 3_000, requestTimeoutMs: 1_000 }).send(`new-${n}`, { value: 'v' }),
};

/** With such different delays between threads, a response of the main thread often overtakes its order to close. */
const hardware = { portMs: [0.05, 5] } as const;

for (const [name, call] of Object.entries(CALLS))
  test(`during a close, ${name} fails with a retriable error`, async () => {
    for (let seed = SEED; seed < SEED + SEEDS; seed++)
      await simulate(
        async (simulation) => {
          const cluster = await simulation.start({ brokers: 1, durability: 'os', listen: true });
          await cluster.producer().sendBatch('t', numbered(RECORDS));
          let calls = 0;
          const repeat = async (): Promise<never> => {
            const client = await simulation.connectOverTcp(cluster.addresses, undefined, 3_000);
            for (;;) await call(client, calls++);
          };
          const failures = Array.from({ length: CLIENTS }, () =>
            repeat().catch((error: TidemarkError) => error),
          );
          await until('calls are in flight', () => calls >= CLIENTS);
          await sleep(new Dice(seed).below(30));
          await cluster.close();
          for (const { code, retriable } of await Promise.all(failures))
            assert.ok(retriable, `${code} with seed ${seed}`);
        },
        { seed, hardware },
      );
  });

test.run();
