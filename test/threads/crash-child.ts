// A process that writes to a cluster until it is killed, and prints what was acknowledged:
//   node crash-child.js DATA_DIR RUN [DURABILITY]
//   ready                               the cluster has started
//   acked <partition> <offset> <hash>   a record is committed; the hash is hashOf its value
// A record that was acknowledged just before the kill may be missing from the output.

import { packageModule } from '../../src/engine/common/package-files.ts';
import type * as Tidemark from '../../src/index.ts';
import { hashOf, PARTITIONS, TOPIC } from './crash-records.ts';

const SENDERS = 4;
const MAX_BATCH_RECORDS = 40;
const MAX_VALUE_BYTES = 2_000;

// This process starts many times, and the bundle loads in a third of the time that its modules take.
const { Cluster } = packageModule('./index.js') as typeof Tidemark;
const [dataDir, run, durability = 'os'] = process.argv.slice(2);
// A busy machine must not fence a broker.
const config = { 'broker.session.timeout.ms': 60_000 };
const cluster = await Cluster.start({
  brokers: 3,
  dataDir,
  durability: durability as Tidemark.Durability,
  config,
});
if (!cluster.status().topics.some(({ name }) => name === TOPIC)) {
  // Small segments, so that some kills hit a new segment.
  const small = { 'segment.bytes': 256 * 1024 };
  await cluster.admin.createTopic(TOPIC, { partitions: PARTITIONS, replicationFactor: 3, config: small });
}
const producer = cluster.producer({ acks: 'all' });
process.stdout.write('ready\n');

let sent = 0;
/** Unique values. Their sizes vary, and are the same in every run. */
function nextValue(): string {
  const n = sent++;
  return `${run}:${n}:`.padEnd(1 + ((n * 7_919) % MAX_VALUE_BYTES), 'x');
}

async function send(): Promise<never> {
  for (;;) {
    const values = Array.from({ length: 1 + (sent % MAX_BATCH_RECORDS) }, nextValue);
    const places = await producer.sendBatch(
      TOPIC,
      values.map((value) => ({ value })),
    );
    const lines = places.map(
      ({ partition, offset }, n) => `acked ${partition} ${offset} ${hashOf(values[n])}\n`,
    );
    process.stdout.write(lines.join(''));
  }
}

await Promise.all(Array.from({ length: SENDERS }, send));
