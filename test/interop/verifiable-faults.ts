import type { PlantedFault } from '../sim/planted-faults.ts';
import type { ToolAnomaly } from './verifiable-history.ts';

/** Faults in the brokers that the histories of Kafka's verifiable clients must show, each as this anomaly. */
export const brokerFaults: readonly (PlantedFault & Pick<ToolAnomaly, 'topic' | 'kind'>)[] = [
  {
    name: 'a batch is acknowledged before it is replicated',
    topic: 'input',
    kind: 'lost-write',
    module: 'engine/broker/api/produce',
    find: "const waitsFor = acks === 1 ? 'stored' : 'committed';",
    replace: "const waitsFor = 'stored';",
  },
  {
    name: 'a duplicate batch is appended again',
    topic: 'input',
    kind: 'duplicate',
    module: 'engine/broker/api/produce',
    find: "case 'duplicate':\n            return 'DUPLICATE_SEQUENCE_NUMBER';",
    replace: "case 'duplicate':\n            return 'NONE';",
  },
  {
    name: 'a Fetch response does not list aborted transactions',
    topic: 'copy',
    kind: 'aborted-read',
    module: 'kafka/broker/api/fetch-handler',
    find: 'isIsolated ? found.aborted : null',
    replace: 'null',
  },
  {
    name: 'the offsets of an aborted transaction are committed',
    topic: 'copy',
    kind: 'lost-write',
    module: 'groups/core/offsets',
    find: 'if (isCommit)',
    replace: 'if (true)',
  },
];
