import type { PlantedFault } from '../planted-faults.ts';

/** Faults that the simulation of corruption must find. */
export const corruptionFaults: readonly PlantedFault[] = [
  {
    name: 'a repair copies a batch of any epoch',
    seed: 18,
    module: 'engine/log/recovery/copies',
    find: 'readLeaderEpoch(batch, 0) !== epoch ||',
    replace: '',
  },
  {
    name: 'a repair copies a hole',
    seed: 5,
    module: 'engine/log/recovery/copies',
    find: '|| isHole(batch, 0)',
    replace: '',
  },
  {
    name: 'the boot id is stored before the logs are recovered',
    seed: 108,
    module: 'engine/broker/storage/broker-checkpoints',
    find: 'this.#durable = { logs, bytes };',
    replace: 'this.#durable = { logs, bytes }; await this.markRecovered(); this.#boot = boot;',
  },
  {
    name: 'a repaired segment is renamed before it is synced',
    seed: 1,
    module: 'engine/log/recovery/install-repair',
    find: 'await syncFile(',
    replace: 'void (',
  },
  {
    name: 'a hole aborts no transaction',
    seed: 1,
    module: 'engine/log/recovery/repair',
    find: 'mayLackMarker ?',
    replace: 'false ?',
  },
  {
    name: 'a segment is removed before the start file is renamed',
    seed: 115,
    module: 'engine/log/segments/segment-log',
    find: 'this.#directory.raiseStart(start);',
    replace: '',
  },
  {
    name: 'an index is used without its seal',
    seed: 3,
    module: 'engine/log/segments/seal',
    find: '&& crcOf(bytes) === crc',
    replace: '',
  },
];
