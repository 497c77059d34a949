// The table of clients and their features in src/docs/kafka/compatibility.md. `npm run interop` writes it.
// time limit: 120 s
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { clients, documentedFeatures, tryClient } from './client-features.ts';

/** Whether it works depends on the version of Node.js. */
const VARIES = 'compression: zstd';

for (const name of Object.keys(clients)) {
  test(`${name} can do what the documentation says`, async () => {
    const { [VARIES]: _, ...found } = await tryClient(clients[name]);
    const { [VARIES]: _documented, ...documented } = documentedFeatures()[name];
    assert.equal(found, documented);
  });
}

test.run();
