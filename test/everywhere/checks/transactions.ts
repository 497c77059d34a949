import * as assert from 'uvu/assert';
import { numbered } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { until } from '../../threads/fixtures.ts';
import type { Checks, Trial } from '../trial.ts';

/** Apache Kafka shows the end of a transaction a moment after its producer has heard of it. */
async function assertCommitted(
  { values }: Pick<Trial, 'values'>,
  topic: string,
  expected: string[],
): Promise<void> {
  await until('all are committed', async () => (await values(topic)).length >= expected.length);
  assert.equal(await values(topic), expected);
}

export const transactions: Checks = {
  async 'a transaction is read as a whole, or not at all'({ client, topic, values }) {
    const topics = [await topic(), await topic()];
    const producer = client.producer();
    const failure = new Error('on purpose');
    const write = (value: string, error?: Error): Promise<void> =>
      producer.transaction(async (tx) => {
        for (const name of topics) await tx.send(name, { value });
        if (error !== undefined) throw error;
      });
    await write('aborted', failure).then(
      () => assert.unreachable(),
      (error) => assert.is(error, failure),
    );
    await write('committed');
    for (const name of topics) await assertCommitted({ values }, name, ['committed']);
    const all = await client.read(topics[0], { partition: 0, offset: 0, isolation: 'read_uncommitted' });
    assert.is(String(all.records[0].value), 'aborted');
  },

  async 'the newest producer with a transactionalId fences the others'({ client, name, topic, values }) {
    const [target, transactionalId] = [await topic(), name()];
    const old = client.producer({ transactionalId });
    const write = (producer: typeof old, value: string): Promise<void> =>
      producer.transaction(async (tx) => void (await tx.send(target, { value })));
    await write(old, 'old');
    await write(client.producer({ transactionalId }), 'new');
    await assertRejected(write(old, 'older'), 'PRODUCER_FENCED');
    await assertCommitted({ values }, target, ['old', 'new']);
  },

  async 'a transaction that times out is aborted, and its producer goes on'({ client, name, topic, values }) {
    const transactionTimeoutMs = 2_000;
    const checks = [undefined, name()].map(async (transactionalId) => {
      const target = await topic();
      const producer = client.producer({ transactionalId, transactionTimeoutMs });
      const late = producer.transaction(async (tx) => {
        await tx.send(target, { value: 'late' });
        const read = () => client.read(target, { partition: 0, offset: 0, isolation: 'read_uncommitted' });
        await until('the abort marker follows the record', async () => (await read()).hwm > 1);
        if (transactionalId !== undefined) await tx.send(target, { value: 'later' });
      });
      await assertRejected(late, 'TRANSACTION_ABORTABLE');
      await until('the next transaction commits', async () => {
        const startMs = performance.now();
        const next = producer.transaction((tx) => tx.send(target, { value: 'next' }));
        // On a busy machine, this one can time out too.
        return next.then(
          () => true,
          (error) => (performance.now() - startMs < transactionTimeoutMs ? Promise.reject(error) : false),
        );
      });
      await assertCommitted({ values }, target, ['next']);
    });
    await Promise.all(checks);
  },

  async 'a transaction that takes too long is rejected'({ client, topic }) {
    const target = await topic();
    const producer = client.producer({ transactionTimeoutMs: 100_000_000 });
    const write = producer.transaction(async (tx) => void (await tx.send(target, { value: 'v' })));
    await assertRejected(write, 'INVALID_TRANSACTION_TIMEOUT');
  },

  async 'a handler writes its output exactly once'({ client, name, topic, values }) {
    const [source, target] = [await topic(), await topic()];
    await client.producer().sendBatch(source, numbered(20));
    const consumer = client.consumer({ group: name(), topics: source });
    let failures = 2;
    let left = 20;
    const running = consumer.run(
      ({ offset }, output) => {
        output.send(target, { value: `${offset}` });
        if (offset === 7 && failures-- > 0) throw new Error('try again');
        if (--left === 0) void consumer.close();
      },
      { exactlyOnce: true },
    );
    await running;
    await assertCommitted(
      { values },
      target,
      numbered(20).map(({ value }) => `${value}`),
    );
  },

  async 'a transaction commits the offsets of a group'({ client, name, topic, values }) {
    const [source, target, group] = [await topic(), await topic(), name()];
    const producer = client.producer();
    await producer.sendBatch(source, numbered(3));
    const consumer = client.consumer({ group, topics: source });
    for await (const { records } of consumer.batches()) {
      await producer.transaction((tx) => {
        tx.send(target, { value: `${records.length}` });
        tx.commitOffsets(consumer, records);
      });
      break;
    }
    await consumer.close();
    await assertCommitted({ values }, target, ['3']);
    const { partitions } = await client.admin.describeGroup(group);
    assert.equal(partitions, [{ topic: source, partition: 0, offset: 3, lag: 0 }]);
  },
};
