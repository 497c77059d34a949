// A process that writes to a cluster and reads as a group, until it is killed: node consumer-child.js DATA_DIR
//   acked <offset>       a record is written
//   handled <offset>     the group's member has processed it
//   committed <offset>   the group will not begin before this one
import { packageModule } from '../../src/engine/common/package-files.ts';
import type * as Tidemark from '../../src/index.ts';
import { makeStdoutBlocking } from '../tools/blocking-stdout.ts';

const { Cluster } = packageModule('./index.js') as typeof Tidemark;
makeStdoutBlocking();

const cluster = await Cluster.start({ brokers: 3, dataDir: process.argv[2] });
const say = (what: string, offset: number): unknown => process.stdout.write(`${what} ${offset}\n`);
const producer = cluster.producer();

async function write(): Promise<never> {
  for (;;) {
    const places = await producer.sendBatch('t', [{ value: 'a' }, { value: 'b' }, { value: 'c' }]);
    for (const { offset } of places) say('acked', offset);
  }
}

const consumer = cluster.consumer({ group: 'g', topics: 't', commitEveryMs: 10 });
void write();
for await (const { offset } of consumer) {
  say('handled', offset);
  if (offset % 10 !== 0) continue;
  const { offset: done } = consumer.lag[0];
  await consumer.commit();
  say('committed', done);
}
