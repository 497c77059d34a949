// One of the processes that share a directory. It writes records, reads them in a group, sends jobs and processes
// them, until it is killed or gets SIGTERM. Its journal has all that it was told.
//   node member.js DATA_DIR JOURNAL NAME BROKERS
import { openSync, writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { nowMs } from '../../../src/engine/platform/clock.ts';
import { connect } from '../../../src/index.ts';
import { dice } from '../../tools/seed.ts';
import { recordCrashes } from '../crashes.ts';
import { type Entry, GROUP, QUEUE, QUEUE_OPTIONS, TOPIC } from './journal.ts';

recordCrashes(process.ppid);

const SEND_INTERVAL_MS = 20;
/** Some jobs take so long that they see a host go. */
const LONG_EVERY = 200;
const LONG_MS = 2_500;

const [dataDir, journal, name, brokers] = process.argv.slice(2);
const file = openSync(journal, 'a');
const note = (entry: Entry): void => void writeSync(file, `${JSON.stringify(entry)}\n`);
const failed = (error: Error): void => note({ what: 'failed', message: error.message });
let isOpen = true;
const ended = new Promise((resolve) => process.once('SIGTERM', resolve).once('disconnect', resolve));
process.send?.('listens');

const host = { brokers: Number(brokers), config: { 'num.partitions': 3 } };
const client = await connect({ dataDir, host, hostTimeoutMs: 60_000 });
const queue = client.queue<string>(QUEUE, QUEUE_OPTIONS);
const producer = client.producer();

queue.process(
  async ({ id, value }) => {
    await sleep(Number(value.split(':')[1]) % LONG_EVERY === LONG_EVERY - 1 ? LONG_MS : dice.fraction() * 20);
    note({ what: 'done', id, job: value });
  },
  { concurrency: 16 },
);
const consumer = client.consumer({ group: GROUP, topics: TOPIC, sessionTimeoutMs: 6_000 });
consumer.run(({ value }) => note({ what: 'read', record: String(value) })).catch(failed);

// Does not wait for responses, so that several batches are in flight when a host goes.
async function sendOn(): Promise<void> {
  for (let n = 0; isOpen; n++) {
    const value = `${name}:${n}`;
    const sentMs = nowMs();
    producer
      .send(TOPIC, { key: name, value })
      .then(() => note({ what: 'stored', record: value, sentMs, atMs: nowMs() }), failed);
    queue.send(value).then((id) => note({ what: 'queued', id, job: value }), failed);
    await sleep(SEND_INTERVAL_MS);
  }
}
const sending = sendOn();
await ended;
isOpen = false;
await sending;
await client.close();
process.disconnect?.();
