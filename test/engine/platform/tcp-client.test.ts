import dns from 'node:dns';
import { once } from 'node:events';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connectToTcp } from '../../../src/engine/platform/tcp-client.ts';

test('connections to one host share a name lookup while it is in flight, and no longer', async () => {
  const { lookup } = dns;
  const lookups: { host: string; fail(error: Error): void }[] = [];
  dns.lookup = ((host: string, _options: unknown, fail: () => void) => lookups.push({ host, fail })) as never;
  try {
    for (let round = 0; round < 2; round++) {
      const sockets = [connectToTcp('a.test', 1), connectToTcp('a.test', 2, {}), connectToTcp('b.test', 1)];
      const codes = sockets.map(async (socket) => (await once(socket, 'error'))[0].code);
      assert.equal(
        lookups.map(({ host }) => host),
        ['a.test', 'b.test'],
      );
      for (const { fail } of lookups.splice(0))
        fail(Object.assign(new Error('DNS is down'), { code: 'EAI_AGAIN' }));
      assert.equal(await Promise.all(codes), ['EAI_AGAIN', 'EAI_AGAIN', 'EAI_AGAIN']);
    }
  } finally {
    dns.lookup = lookup;
  }
});

test.run();
