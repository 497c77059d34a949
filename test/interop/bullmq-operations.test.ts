// A queue on BullMQ during routine operations: deployments, backups and planned failovers.
// only in interop: it needs Redis and PostgreSQL
// time limit: 180 s
import { EventEmitter, once } from 'node:events';
import { test } from 'uvu';
import { HOUR, ignore, untilState } from '../queue/api-fixtures.ts';
import { sleep } from '../threads/fixtures.ts';
import { type Places, testStores } from './move-fixtures.ts';

function testPostgres(name: string, run: (places: Places) => Promise<void>): void {
  testStores(name, run, ['PostgreSQL']);
}

testPostgres('an idle worker takes over from a closed one, also while a job is delayed', async (places) => {
  const queue = await places.open(places.url, { limit: { running: 1 } });
  await queue.send('delayed', { delayMs: HOUR });
  const [running, waiting] = [await queue.send('running'), await queue.send('waiting')];
  const gate = new EventEmitter();
  const finished = once(gate, 'finish');
  const predecessor = queue.process(() => finished);
  await untilState(queue, running, 'running');
  queue.process(ignore);
  // No event says that the successor has met the limit, and now waits for the delayed job.
  await sleep(1_000);
  const closed = predecessor.close();
  gate.emit('finish');
  await closed;
  await untilState(queue, waiting, 'completed');
});

test.run();
