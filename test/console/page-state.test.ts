import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { presentState } from '../../src/console/page-state.ts';
import type { ServedCluster } from '../../src/console/served-cluster.ts';
import type { BrokerState, PartitionStatus } from '../../src/engine/common/status-types.ts';

const PARTITION: PartitionStatus = {
  id: 0,
  leader: 1,
  epoch: 0,
  replicas: [1, 2],
  isr: [1, 2],
  logStart: 0,
  hwm: 10,
  leo: { 1: 10, 2: 10, 3: 4 },
};

/** The state of a cluster with three brokers and one partition. */
function stateWith(partition: Partial<PartitionStatus>, firstBroker: BrokerState = 'running') {
  const brokers = [1, 2, 3].map((id) => {
    const state = id === 1 ? firstBroker : 'running';
    return { id, state, endpoint: null, rack: null, metadataOffset: 0 };
  });
  const topics = [{ name: 't', isInternal: false, partitions: [{ ...PARTITION, ...partition }] }];
  const status = () => ({
    clusterId: '',
    processes: { connected: [] },
    quorum: { leaderId: 2 },
    brokers,
    topics,
  });
  const { topics: shown, partitions } = presentState({ status } as unknown as ServedCluster, undefined, 't');
  return { leader: shown[0].leaders[0], replicas: partitions[0].replicas, error: partitions[0].error };
}

test('a partition without some of its replicas is marked', () => {
  assert.is(stateWith({}).leader, 1);
  assert.is(stateWith({ isr: [1] }).leader, -1);
  assert.is(stateWith({ leader: -1 }).leader, 0);
});

test('a partition that moves is not in trouble while its new replica copies the records', () => {
  const { leader, replicas } = stateWith({ replicas: [1, 2, 3], adding: [3] });
  assert.is(leader, 1);
  assert.equal(replicas[2], { broker: 3, isInSync: false, isJoining: true, lag: 6 });
});

test('a leader that has ended does not count, even if no replica can replace it', () => {
  const { leader, error } = stateWith({}, 'closed');
  assert.is(leader, 0);
  assert.match(error, /Broker 1/);
});

test.run();
