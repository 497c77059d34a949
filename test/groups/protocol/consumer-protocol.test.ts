import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  consumerAssignment,
  consumerSubscription,
  decodeAssignment,
  decodeSubscription,
} from '../../../src/groups/protocol/consumer-protocol.ts';
import { type GroupCoordinator, type Kafkajs, readVectors } from '../../rpc/protocol/wire-fixtures.ts';

const java = readVectors<GroupCoordinator>('kafka-group-coordinator-4.4.0.json').members;
const kafkajs = readVectors<Kafkajs>('kafkajs-2.2.4.json').members;

const topics = ['orders', 'payments'];
const userData = Buffer.of(9, 8);
const partitions = [
  { topic: 'orders', partitions: [0, 2] },
  { topic: 'payments', partitions: [1] },
];

test('subscriptions have the bytes that the Java client gives them', () => {
  const subscription = { topics, userData, ownedPartitions: partitions, generationId: 5, rackId: 'rack-1' };
  assert.equal(decodeSubscription(Buffer.from(java.subscription, 'base64')), subscription);
  assert.is(consumerSubscription.encode(subscription).toString('base64'), java.subscription);
});

test('subscriptions of kafkajs are read, also one that claims version 1 without its fields', () => {
  const subscription = { topics, userData, ownedPartitions: [], generationId: -1, rackId: null };
  assert.equal(decodeSubscription(Buffer.from(kafkajs.subscription, 'base64')), subscription);
  assert.equal(decodeSubscription(Buffer.from(kafkajs.subscriptionVersion1, 'base64')), subscription);
});

test('assignments of the Java client and of kafkajs are read, and written as the Java client does', () => {
  const assignment = { assignedPartitions: partitions, userData };
  assert.equal(decodeAssignment(Buffer.from(java.assignment, 'base64')), assignment);
  assert.equal(decodeAssignment(Buffer.from(kafkajs.assignment, 'base64')), assignment);
  assert.is(consumerAssignment.encode(assignment).toString('base64'), java.assignment);
});

test('an assignment without bytes has no partitions', () => {
  assert.equal(decodeAssignment(Buffer.alloc(0)), { assignedPartitions: [], userData: null });
});

test.run();
