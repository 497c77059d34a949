// A request in flight leaves no garbage in V8's old generation.
// only in soak: what is promoted depends on when V8 collects and optimizes
// time limit: 120 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { promotedBytes } from './promoted-bytes.ts';

const OPERATIONS = 10_000;
/** With a Map for its requests, each of these paths leaves over 1,200 bytes. A run this short also counts compiled code. */
const MAX_BYTES = 700;

for (const path of ['producers.tcp', 'read', 'jobs'])
  test(`an operation of ${path} leaves little garbage in the old generation`, async () => {
    const { client, brokers } = await promotedBytes(path, OPERATIONS);
    assert.ok(Math.max(client.garbage, brokers.garbage) < MAX_BYTES, JSON.stringify({ client, brokers }));
  });

test.run();
