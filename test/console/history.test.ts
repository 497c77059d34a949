import { EventEmitter } from 'node:events';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { History } from '../../src/console/history.ts';
import type { ServedCluster } from '../../src/console/served-cluster.ts';

test('what has ended a broker stays among the events, however many partitions it has led', () => {
  const cluster = new EventEmitter();
  const history = new History(cluster as unknown as ServedCluster);
  history.note({ what: 'action', broker: 2, action: 'kill' });
  for (let partition = 0; partition < 2_000; partition++)
    cluster.emit('leader', { topic: 't', partition, leader: 1 });
  const { events } = history.since(0);
  history.close();
  assert.is(events[0].what, 'action');
  assert.ok(events.length < 1_000);
  const last = events.at(-1);
  assert.is(last?.what === 'leader' && last.partition, 1_999);
});

test.run();
