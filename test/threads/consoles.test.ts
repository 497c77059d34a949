// What a console and an exporter have asked a cluster, asked again: they must find topics, groups and lag.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TIMESTAMP } from '../../src/engine/shared/client-requests.ts';
import { describeGroups, listGroups, offsetFetch } from '../../src/groups/protocol/groups.ts';
import type { Cluster } from '../../src/index.ts';
import { listOffsets } from '../../src/kafka/protocol/records.ts';
import { metadata } from '../../src/kafka/protocol/topics.ts';
import {
  type MessageOf,
  requestHeader,
  requestHeaderVersion,
} from '../../src/rpc/protocol/schema/message.ts';
import { Reader } from '../../src/rpc/protocol/schema/reader.ts';
import { numbered } from '../cluster/helpers.ts';
import { apis, readVectors } from '../rpc/protocol/wire-fixtures.ts';
import { withCluster } from './fixtures.ts';
import { WireClient } from './wire-client.ts';

interface RecordedRequest {
  readonly key: number;
  readonly version: number;
  /** With its header, in base64. */
  readonly bytes: string;
}

/** What a program learns, in the form that it shows. */
class Findings {
  readonly topics: Record<string, number> = {};
  readonly groups: Record<string, string> = {};
  readonly #ends = new Map<string, number>();
  readonly #committed = new Map<string, ReadonlyMap<string, number>>();

  /** By group. */
  get lag(): Record<string, number> {
    const lags = Array.from(this.#committed, ([group, offsets]) => {
      const behind = Array.from(offsets, ([name, offset]) => (this.#ends.get(name) ?? Number.NaN) - offset);
      return [group, behind.reduce((sum, lag) => sum + lag, 0)];
    });
    return Object.fromEntries(lags);
  }

  take(key: number, request: unknown, response: unknown): void {
    if (key === metadata.key) {
      for (const { name, partitions } of (response as MessageOf<typeof metadata.response>).topics)
        this.topics[name as string] = partitions.length;
    } else if (key === listGroups.key) {
      for (const { groupId } of (response as MessageOf<typeof listGroups.response>).groups)
        this.groups[groupId] ??= 'listed';
    } else if (key === describeGroups.key) {
      for (const { groupId, groupState, errorCode } of (response as MessageOf<typeof describeGroups.response>)
        .groups)
        if (errorCode === 0) this.groups[groupId] = groupState;
    } else if (key === listOffsets.key) {
      const { topics } = request as MessageOf<typeof listOffsets.request>;
      if (topics[0]?.partitions[0].timestamp !== TIMESTAMP.latest) return;
      for (const { name, partitions } of (response as MessageOf<typeof listOffsets.response>).topics)
        for (const { partitionIndex, errorCode, offset, oldStyleOffsets } of partitions)
          if (errorCode === 0) this.#ends.set(`${name}-${partitionIndex}`, oldStyleOffsets[0] ?? offset);
    } else if (key === offsetFetch.key) this.#takeOffsets(request, response);
  }

  #takeOffsets(request: unknown, response: unknown): void {
    const { groupId } = request as MessageOf<typeof offsetFetch.request>;
    const { errorCode, topics, groups } = response as MessageOf<typeof offsetFetch.response>;
    for (const group of groups.length > 0 ? groups : [{ groupId, errorCode, topics }]) {
      const offsets = group.topics.flatMap(({ name, partitions }) =>
        partitions
          .filter((each) => each.errorCode === 0 && each.committedOffset !== -1)
          .map((each): [string, number] => [`${name}-${each.partitionIndex}`, each.committedOffset]),
      );
      if (group.errorCode === 0 && offsets.length > 0) this.#committed.set(group.groupId, new Map(offsets));
    }
  }
}

/** Two topics, a group that has stopped before the end, and one with a member. */
async function fill(cluster: Cluster): Promise<() => Promise<void>> {
  await cluster.admin.createTopic('orders', { partitions: 2 });
  await cluster.admin.createTopic('bills');
  const producer = cluster.producer();
  for (const partition of [0, 1])
    await producer.sendBatch(
      'orders',
      numbered(10).map((record) => ({ ...record, partition })),
    );
  await producer.sendBatch('bills', numbered(3));
  const billing = cluster.consumer({ group: 'billing', topics: 'orders' });
  let done = 0;
  for await (const _ of billing) if (++done === 14) break;
  await billing.close();
  const printing = cluster.consumer({ group: 'printing', topics: 'bills' });
  await new Promise<void>((resolve) => {
    let printed = 0;
    void printing.run(() => {
      if (++printed === 3) resolve();
    });
  });
  return () => printing.close();
}

for (const [program, requests] of Object.entries(
  readVectors<Record<string, RecordedRequest[]>>('consoles.json'),
)) {
  test(`${program} finds topics, groups and lag`, () =>
    withCluster({ listen: { port: 0 } }, async (cluster) => {
      const close = await fill(cluster);
      const findings = new Findings();
      const brokers = await Promise.all(cluster.addresses.map((address) => WireClient.connect(address)));
      for (const { key, version, bytes } of requests) {
        const api = apis.find((each) => each.key === key);
        if (api === undefined) throw new Error(`the API ${key} is not declared`);
        const reader = Reader.of(Buffer.from(bytes, 'base64'));
        requestHeader.read(reader, requestHeaderVersion(api, version));
        const request = api.request.read(reader, version);
        // Leaders and coordinators may be others than in the recorded cluster.
        for (const broker of brokers) findings.take(key, request, await broker.ask(api, version, request));
      }
      const { __consumer_offsets: _, t: _t, ...topics } = findings.topics;
      assert.equal(topics, { orders: 2, bills: 1 });
      assert.equal(findings.groups, { billing: 'Empty', printing: 'Stable' });
      // The record at which the loop ended is not done.
      assert.is(findings.lag.billing, 20 - 13);
      await close();
      await Promise.all(brokers.map((broker) => broker.close()));
    }));
}

test.run();
