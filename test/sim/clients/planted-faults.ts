import type { PlantedFault } from '../planted-faults.ts';

/** Faults that the careless application must find. */
export const clientFaults: readonly PlantedFault[] = [
  {
    name: 'offsets that have waited join the next transaction',
    seed: 1,
    module: 'transactions/client/open-transaction',
    find: 'commitOffsets(group, offsets) {',
    replace:
      'commitOffsets(group, offsets) { if (this.#cancelled) return this.#id.begin().then((identity) => new OpenTransaction(this.#id, identity).commitOffsets(group, offsets));',
  },
  {
    name: 'a call after an abort is an unhandled rejection',
    seed: 1,
    module: 'transactions/client/transaction',
    find: 'late.catch(() => undefined);',
    replace: ';',
  },
  {
    name: 'a closed producer goes on with InitProducerId',
    seed: 5,
    module: 'transactions/client/producer',
    find: 'const responded = client.close();',
    replace: 'const responded = undefined;',
  },
  {
    name: "a producer repeats a discarded sender's sequences",
    seed: 4,
    module: 'engine/client/producer',
    find: 'this.#buffer.identity.discard();',
    replace: '',
  },
  {
    name: "a transaction repeats a discarded sender's sequences",
    module: 'engine/client/partition-sender',
    find: 'this.#info.topic',
    replace: 'this.#info.id',
  },
  {
    name: 'a fetcher delivers a batch of the topic that it has just left',
    module: 'groups/client/partition-fetcher',
    find: 'this.progress === undefined ? undefined : batch',
    replace: 'batch',
  },
  {
    name: 'a background commit passes a buffered record',
    seed: 1,
    module: 'groups/client/offsets',
    find: 'fetcher.committable',
    replace: 'fetcher.progress?.done ?? -1',
  },
  {
    name: 'a new loop skips the buffer that the last loop has dropped',
    seed: 2,
    module: 'groups/client/delivery',
    find: 'fetcher.rewindToHeld()',
    replace: 'void 0',
  },
  {
    name: 'a run starts the queued records of a paused partition',
    seed: 1,
    module: 'groups/client/record-runner',
    find: 'isPaused && isOpen',
    replace: 'false',
  },
  {
    name: 'a run skips a record that fails during a close',
    seed: 2,
    module: 'groups/client/failure-policy',
    find: '|| !isCancelled()',
    replace: '|| true',
  },
];
