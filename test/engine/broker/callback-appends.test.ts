import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { BrokerServices } from '../../../src/engine/broker/broker-services.ts';
import { CallbackAppends } from '../../../src/engine/broker/callback-appends.ts';
import type { ErrorCode } from '../../../src/engine/common/errors.ts';
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import { encodeBatch } from '../log/batch/record-batch-fixtures.ts';
import { withBrokers } from './broker-fixtures.ts';

const batch = encodeBatch([{ value: Buffer.from('a') }]);

test('a broker that sleeps wakes up for what it appends on its event loop', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    await brokers.settle();
    const responses: ErrorCode[] = [];
    const asleep = brokers.sleep(1);
    assert.ok(brokers.isAsleep(1));
    const broker = brokers.get(1);
    broker.appendOwn(brokers.replica(1, partition), batch, (error) => responses.push(error));
    // Otherwise it would sleep until its next check for requests whose time is up.
    await asleep;
    assert.equal(responses, []);
    await brokers.settle();
    assert.equal(responses, ['NONE']);
    assert.ok(brokers.isEqual(partition));
  }));

test('a closing leader wakes its followers for what it has appended since its last iteration', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    await brokers.settle();
    const asleep = brokers.sleep(2);
    brokers.appendStaged(partition);
    assert.ok(brokers.isAsleep(2));
    await brokers.get(1).close();
    assert.not.ok(brokers.isAsleep(2));
    await asleep;
  }));

test('a broker appends nothing of its own to a log that another one leads', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    const responses: ErrorCode[] = [];
    brokers.get(2).appendOwn(brokers.replica(2, partition), batch, (error) => responses.push(error));
    assert.equal(responses, ['NOT_LEADER_OR_FOLLOWER']);
    assert.is(brokers.replica(2, partition).log.leo, 0);
  }));

test('a broker appends nothing of its own for a fenced producer, below min.insync.replicas, or during a transfer', () =>
  withBrokers({}, async (brokers) => {
    const replica = brokers.replica(1, brokers.addPartition({ 'min.insync.replicas': 2 }));
    const append = async (epoch: number): Promise<ErrorCode | undefined> => {
      let response: ErrorCode | undefined;
      brokers.get(1).appendOwn(replica, encodeBatch([{}], { producer: [7, epoch, 0] }), (error) => {
        response = error;
      });
      await brokers.settle();
      return response;
    };
    assert.equal([await append(2), await append(1)], ['NONE', 'INVALID_PRODUCER_EPOCH']);
    await brokers.get(1).applyLeaderAndIsr([{ ...replica.info, isr: [1] }]);
    assert.is(await append(3), 'NOT_ENOUGH_REPLICAS');
    void brokers.get(1).transferLeadership([{ ...replica.info, leader: 2, epoch: 4 }]);
    assert.equal([await append(3), replica.log.leo], ['NOT_LEADER_OR_FOLLOWER', 1]);
  }));

test('a second response for an id settles nothing, although later appends are waiting', () => {
  const ids: number[] = [];
  const broker: Pick<BrokerServices, 'append' | 'stage' | 'wake'> = {
    append: (_replica, { correlation }) => ids.push(correlation),
    stage: () => 0,
    wake: () => undefined,
  };
  const appends = new CallbackAppends(broker as BrokerServices);
  const responses: string[] = [];
  const append = (name: string): void =>
    appends.appendOwn(
      { state: 'online' } as Replica,
      batch,
      (error) => responses.push(`${name} ${error}`),
      true,
    );
  append('first');
  appends.respondProduced(ids[0], 'REQUEST_TIMED_OUT', -1);
  append('second');
  appends.respondProduced(ids[0], 'NONE', 0);
  assert.equal(responses, ['first REQUEST_TIMED_OUT']);
  appends.respondProduced(ids[1], 'NONE', 1);
  assert.equal(responses, ['first REQUEST_TIMED_OUT', 'second NONE']);
});

test.run();
