import { setTimeout as sleep } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { BrokerContext } from '../../../../src/engine/broker/broker-host.ts';
import type { CorruptSegments } from '../../../../src/engine/broker/storage/corrupt-segments.ts';
import { LogMaintenance } from '../../../../src/engine/broker/storage/log-maintenance.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { OpenFiles } from '../../../../src/engine/log/files/open-files.ts';
import { systemClock } from '../../../../src/engine/platform/clock.ts';
import { until } from '../../../threads/fixtures.ts';

interface Bench {
  readonly maintenance: LogMaintenance;
  /** How often the maintenance has looked through the replicas. */
  readonly checks: () => number;
}

function maintenanceOf(intervalMs: number, clock = systemClock): Bench {
  let checks = 0;
  const host = {
    id: 1,
    clock,
    get replicas() {
      checks += 1;
      return [];
    },
  };
  const maintenance = new LogMaintenance(host as unknown as BrokerContext, {
    files: new OpenFiles(new MemoryDisk(), 10),
    root: undefined,
    background: undefined,
    logs: { handleError: assert.unreachable, sync: async () => undefined },
    peers: { refreshHwm: () => {} },
    corruptSegments: {} as CorruptSegments,
    settings: { intervalMs },
    saveCleaned: () => Promise.resolve(),
  });
  return { maintenance, checks: () => checks };
}

test('maintenance that is closed while its code is loaded does not begin', async () => {
  let tick = (): void => undefined;
  const every = (_: number, callback: () => void) => {
    tick = callback;
    return () => undefined;
  };
  const { maintenance, checks } = maintenanceOf(1, { ...systemClock, every });
  tick();
  await maintenance.close();
  await sleep(100);
  assert.is(checks(), 0);
});

test('maintenance begins with the first tick, and ends with close()', async () => {
  const { maintenance, checks } = maintenanceOf(1);
  // Its timer lets the process end; this one does not.
  const held = setInterval(() => {}, 1_000);
  await until('the first check', () => checks() > 0).finally(() => clearInterval(held));
  await maintenance.close();
  const seen = checks();
  await sleep(50);
  assert.is(checks(), seen);
});

test.run();
