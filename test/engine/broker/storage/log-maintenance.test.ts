import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { BrokerContext } from '../../../../src/engine/broker/broker-services.ts';
import type { CorruptSegments } from '../../../../src/engine/broker/storage/corrupt-segments.ts';
import { LogMaintenance } from '../../../../src/engine/broker/storage/log-maintenance.ts';
import type { ReplicaLoader } from '../../../../src/engine/broker/storage/replica-loader.ts';
import { yieldToEventLoop } from '../../../../src/engine/platform/clock.ts';
import { FakeClock } from '../../coordinator/environment-fixtures.ts';

interface Bench {
  readonly maintenance: LogMaintenance;
  /** How often the maintenance has looked through the replicas. */
  readonly checks: () => number;
}

function maintenanceOf(intervalMs: number, clock: FakeClock): Bench {
  let checks = 0;
  const context = {
    id: 1,
    logs: { handleError: assert.unreachable, sync: async () => undefined },
    clock,
    get heldReplicas() {
      checks += 1;
      return [];
    },
  };
  const maintenance = new LogMaintenance(context as unknown as BrokerContext, {
    root: undefined,
    background: undefined,
    peers: { refreshHwm: () => {} },
    corruptSegments: { close: async () => {} } as CorruptSegments,
    loader: { disk: { isVolatile: false } } as ReplicaLoader,
    settings: { intervalMs },
    saveCleaned: () => Promise.resolve(),
  });
  return { maintenance, checks: () => checks };
}

test('maintenance that is closed while its code is loaded does not begin', async () => {
  const clock = new FakeClock();
  const { maintenance, checks } = maintenanceOf(1_000, clock);
  clock.advance(1_000);
  await maintenance.close();
  await yieldToEventLoop();
  assert.is(checks(), 0);
});

test('maintenance begins with the first tick, and ends with close()', async () => {
  const clock = new FakeClock();
  const { maintenance, checks } = maintenanceOf(1_000, clock);
  clock.advance(1_000);
  while (checks() === 0) await yieldToEventLoop();
  await maintenance.close();
  const seen = checks();
  clock.advance(10_000);
  await yieldToEventLoop();
  assert.is(checks(), seen);
});

test.run();
