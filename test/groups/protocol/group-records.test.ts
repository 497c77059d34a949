import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { wallTime } from '../../../src/engine/common/wall-time.ts';
import {
  decodeGroupRecordKey,
  groupKey,
  groupValue,
  offsetKey,
  offsetValue,
} from '../../../src/groups/protocol/group-records.ts';
import { ZERO_UUID } from '../../../src/rpc/protocol/schema/fields.ts';
import { type GroupCoordinator, readVectors } from '../../rpc/protocol/wire-fixtures.ts';

const { records } = readVectors<GroupCoordinator>('kafka-group-coordinator-4.4.0.json');
const keyOf = (name: string) => Buffer.from(records[name].key, 'base64');
const storedValue = (name: string) => Buffer.from(records[name].value, 'base64');

test('keys say what is stored, and have the bytes that Kafka gives them', () => {
  const partition = { group: 'billing', topic: 'orders', partition: 7 };
  assert.equal(decodeGroupRecordKey(keyOf('offset')), { kind: 'offset', ...partition });
  assert.equal(offsetKey.encode(partition), keyOf('offset'));
  assert.equal(decodeGroupRecordKey(keyOf('group')), { kind: 'group', group: 'billing' });
  assert.equal(groupKey.encode({ group: 'billing' }), keyOf('group'));
});

test('records of other kinds of groups are recognized as such', () => {
  assert.is(decodeGroupRecordKey(keyOf('groupOfTheNewerProtocol')), undefined);
});

test('committed offsets are read in each version that Kafka writes', () => {
  const commit = {
    offset: 5_000_000_000,
    leaderEpoch: -1,
    metadata: '',
    commitTimestamp: 1_700_000_000_000,
    expireTimestamp: -1,
    topicId: ZERO_UUID,
  };
  assert.equal(offsetValue.decode(storedValue('offset')), { ...commit, leaderEpoch: 3, metadata: 'note' });
  const topicId = 'ASNFZ4mrze8AAAAAAAAAKg';
  assert.equal(offsetValue.decode(storedValue('offsetWithATopicId')), { ...commit, topicId });
  const expireTimestamp = 1_700_000_086_400_000;
  assert.equal(offsetValue.decode(storedValue('offsetWithAnExpiry')), { ...commit, expireTimestamp });
});

test('groups are read, and have the bytes that Kafka gives them', () => {
  const member = {
    clientId: 'client-1',
    clientHost: '/127.0.0.1',
    rebalanceTimeout: 300_000,
    sessionTimeout: 45_000,
    subscription: Buffer.of(1, 2, 3),
  };
  const group = {
    protocolType: 'consumer',
    generation: 5,
    protocol: 'range',
    leader: 'member-a',
    currentStateTimestamp: wallTime(1_700_000_000_000),
    members: [
      { ...member, memberId: 'member-a', groupInstanceId: null, assignment: Buffer.of(4, 5) },
      { ...member, memberId: 'member-b', groupInstanceId: 'instance-b', assignment: Buffer.of(6) },
    ],
  };
  assert.equal(groupValue.decode(storedValue('group')), group);
  assert.equal(groupValue.encode(group), storedValue('group'));
  const empty = { ...group, protocolType: '', generation: 0, protocol: null, leader: null, members: [] };
  assert.equal(groupValue.decode(storedValue('emptyGroup')), empty);
  assert.equal(groupValue.encode(empty), storedValue('emptyGroup'));
});

test.run();
