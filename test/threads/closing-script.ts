// A user's program, run as a process of its own. It must end by itself after the cluster is closed, and not
// before.
import { packageModule } from '../../src/engine/common/package-files.ts';
import type * as Tidemark from '../../src/index.ts';

const { Cluster, connect } = packageModule('./index.js') as typeof Tidemark;

const cluster = await Cluster.start({ brokers: 3, durability: 'memory' });
await cluster.admin.createTopic('t', { partitions: 2 });
const producer = cluster.producer();
await producer.sendBatch('t', [{ value: 'one' }, { value: 'two' }]);
const client = await connect(cluster.handle);
await client.producer({ acks: 1 }).send('t', { value: 'three' });
await client.close();
// Only pending requests keep the process alive now.
await cluster.read('t', { partition: 0, offset: 0, waitMs: 50 });
void cluster.read('t', { partition: 1, offset: 0, waitMs: 60_000 }).catch(() => {});
const last = producer.send('t', { value: 'last' });
await cluster.close();
await last;
process.stdout.write(`closed ${Date.now()}\n`);
