import type { PlantedFault } from '../planted-faults.ts';

/** Faults that the simulation of transactions must find. */
export const transactionFaults: readonly PlantedFault[] = [
  {
    name: 'markers are written before the decision is committed',
    seed: 48,
    module: 'transactions/core/transaction-shard',
    find: 'entry.isChanging = true;\n        this.#services.append(entry.id, next,',
    replace:
      'entry.isChanging = true;\n        if (isEnding(next)) { entry.transaction = next; this.#writeMarkers(entry); }\n        this.#services.append(entry.id, next,',
  },
  {
    name: 'a new coordinator does not go on with what was decided',
    seed: 1,
    module: 'transactions/core/transaction-shard',
    find: '?? NO_ID;\n            this.#writeMarkers(entry);',
    replace: '?? NO_ID;',
  },
  {
    name: 'a producer that begins does not fence the last one',
    seed: 4,
    module: 'transactions/core/transaction',
    find: 'return { next: { ...common, producerEpoch: producerEpoch + 1 } };',
    replace: 'return { next: common };',
  },
  {
    name: 'a partition that did not respond counts as one with the marker',
    seed: 74,
    module: 'transactions/broker/marker-writer',
    find: 'if (response === undefined)\n        return topics;',
    replace: 'if (response === undefined)\n        return [];',
  },
  {
    name: 'only the first partition of a transaction is stored',
    seed: 1,
    module: 'transactions/core/transaction',
    find: 'const before = isNew ? [] : transaction.topics;',
    replace: 'const before = [];',
  },
  {
    name: 'a transaction whose time is up goes on',
    seed: 46,
    module: 'transactions/core/transaction-shard',
    find: 'startedAtMs + timeoutMs <= nowMs',
    replace: 'false',
  },
  {
    name: 'the offsets of an aborted transaction become valid',
    seed: 2,
    module: 'groups/core/offsets',
    find: 'if (isCommit)',
    replace: 'if (true)',
  },
  {
    name: 'a new coordinator of groups takes offsets as valid at once',
    seed: 40,
    module: 'rpc/broker/led-shards',
    find: 'isTransactional(readAttributes(bytes, at)) ? producerId : undefined',
    replace: 'undefined',
  },
];
