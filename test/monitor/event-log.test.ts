// only in test:all: it takes seconds of CPU time
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, type Logger } from '../../src/index.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { rejection } from '../engine/client/error-assertions.ts';
import { allInSync, until, withCluster } from '../threads/fixtures.ts';

const isRejected = rejection('INVALID_ARGUMENT');

type Line = Record<string, unknown> & { readonly level: string };

function listLogger(): { readonly logger: Logger; readonly lines: Line[] } {
  const lines: Line[] = [];
  const at = (level: string) => (fields: object, msg: string) => lines.push({ level, ...fields, msg });
  return { lines, logger: { info: at('info'), warn: at('warn'), error: at('error') } };
}

test('a failure is a few lines, however many partitions it concerns, and load is none', async () => {
  const { logger, lines } = listLogger();
  await withCluster({ partitions: 200, logger }, async (cluster) => {
    for (let n = 0; n < 20; n++) await cluster.producer().sendBatch('t', numbered(1000));
    assert.equal(lines, []);
    const led = cluster.status().topics[0].partitions.filter(({ leader }) => leader === 2).length;
    await cluster.faults.kill(2);
    const seen = lines.map(({ level, event, count }) => ({ level, event, count }));
    assert.equal(seen, [
      { level: 'error', event: 'broker', count: undefined },
      { level: 'info', event: 'leader', count: led },
      { level: 'warn', event: 'isr', count: 200 },
    ]);
    assert.is(lines[0].broker, 2);
    assert.is((lines[2].partitions as string[]).length, 10);
    lines.length = 0;
    await cluster.faults.restart(2);
    await allInSync(cluster);
    assert.equal([...new Set(lines.map(({ level }) => level))], ['info']);
  });
});

test('a partition without a leader is an error, and its line says why', async () => {
  const { logger, lines } = listLogger();
  await withCluster({ replicationFactor: 1, logger }, async (cluster) => {
    await cluster.faults.kill(partitionOf(cluster).leader);
    const lost = lines.find(({ event }) => event === 'leader');
    assert.is(lost?.level, 'error');
    assert.equal(lost?.partitions, ['t-0']);
    assert.is(lost?.reason, partitionOf(cluster).error);
  });
});

test('a partition that moves lacks no replica', async () => {
  const { logger, lines } = listLogger();
  await withCluster({ replicationFactor: 1, logger }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    const target = leader === 1 ? 2 : 1;
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [target] }]);
    await until('it has moved', () => partitionOf(cluster).replicas.join() === `${target}`);
    assert.ok(lines.some(({ event }) => event === 'leader'));
    assert.equal([...new Set(lines.map(({ level }) => level))], ['info']);
  });
});

test('a logger without the methods of pino is rejected', async () => {
  for (const logger of [null, 'pino', {}, { info: () => undefined, warn: () => undefined }])
    assert.ok(isRejected(await Cluster.start({ logger: logger as never }).catch((error) => error)));
});

test.run();
