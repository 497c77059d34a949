// A process that copies records exactly once, until it is killed.
import { packageModule } from '../../src/engine/common/package-files.ts';
import type * as Tidemark from '../../src/index.ts';

const { connect } = packageModule('./index.js') as typeof Tidemark;

const client = await connect({ brokers: process.argv.slice(2) });
const consumer = client.consumer({ group: 'g', topics: 't', sessionTimeoutMs: 1_000 });
let count = 0;
await consumer.run(
  async ({ key, value }, output) => {
    output.send('out', { key, value });
    if (++count % 50 === 0) process.send?.(count);
  },
  { exactlyOnce: true },
);
