import type { PlantedFault } from '../planted-faults.ts';

/** Faults that the simulation of power failures must find. */
export const powerFaults: readonly PlantedFault[] = [
  {
    name: 'only housekeeping syncs the active segment',
    seed: 1,
    module: 'engine/broker/storage/background-sync',
    find: 'clock.schedule(delayMs,',
    replace: 'clock.schedule(60_000,',
  },
  {
    name: 'recovery takes a power failure for a kill',
    seed: 1,
    module: 'engine/broker/storage/replica-loader',
    find: 'checkpoints.isSameBoot ?',
    replace: 'true ?',
  },
  {
    name: 'a checkpoint is ahead of what is synced',
    module: 'engine/log/segments/segment-log',
    find: 'Math.min(hwm, synced.end)',
    replace: 'hwm',
  },
  {
    name: 'compaction removes records before their successors are synced',
    seed: 1,
    module: 'engine/broker/storage/log-compactor',
    find: 'await this.#context.logs.sync([replica]);\n        if (log.synced.end < end)',
    replace: 'if (false)',
  },
  {
    name: 'a transactional id keeps a producer id whose epochs were lost',
    seed: 45,
    module: 'transactions/core/transaction-shard',
    find: 'known.producerId === loadedProducerId',
    replace: 'false',
  },
  {
    name: 'a transaction that no coordinator knows stays open',
    seed: 5,
    module: 'transactions/broker/transaction-coordinator',
    find: 'this.#hanging.tick();',
    replace: '',
  },
  {
    name: 'the start of a transaction over TCP is not synced',
    seed: 3,
    module: 'transactions/core/transaction-shard',
    find: '&& needsSync(next, isOverTcp)',
    replace: "&& needsSync(next, isOverTcp && entry.transaction?.state === 'Ongoing')",
  },
  {
    name: 'an abort marker is not synced',
    seed: 4,
    module: 'transactions/broker/handlers',
    find: "error !== 'NONE' || !needsSync",
    replace: 'true',
  },
  {
    name: 'the second partition of a transaction over TCP is not synced',
    seed: 3,
    module: 'transactions/core/transaction-shard',
    find: '&& needsSync(next, isOverTcp)',
    replace: "&& needsSync(next, isOverTcp && entry.transaction?.state !== 'Ongoing')",
  },
  {
    name: 'an abort is confirmed while PrepareAbort and its markers are not synced',
    seed: 3,
    module: 'transactions/core/transaction-shard',
    find: 'this.#services.sync(onStored);',
    replace:
      "next.state === 'PrepareAbort' ? (onStored(error, nowMs), this.#respondToWaiting(entry)) : this.#services.sync(onStored);",
  },
];
