import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { LocalSession } from '../../../src/engine/client/local/local-session.ts';
import type { ClientMetadata } from '../../../src/engine/client/session.ts';
import { nowMs } from '../../../src/engine/platform/clock.ts';
import { apiVersions } from '../../../src/kafka/protocol/cluster.ts';
import { until } from '../../threads/fixtures.ts';
import { withBrokers } from '../broker/broker-fixtures.ts';
import { assertRejected } from './error-assertions.ts';

test('a held session sleeps until a request times out, even one that was sent while it slept', () =>
  withBrokers({ count: 1 }, async (brokers) => {
    const session = new LocalSession({} as ClientMetadata, 1_000);
    let ticks = 0;
    session.listen({ tick: () => void ticks++, topicsChanged: () => undefined, ended: () => undefined });
    const link = brokers.connect(1, 1);
    session.addLink(link, null);
    session.hold();
    try {
      await until('the session has ticked', () => ticks > 0);
      // The link's clock stands at 0, so its timeouts are points in time. The broker never runs.
      await assertRejected(
        link.request(apiVersions, {}, { timeoutMs: nowMs() + 1_700 }),
        'REQUEST_TIMED_OUT',
      );
      assert.ok(ticks <= 3, `it ticked ${ticks} times`);
    } finally {
      await session.close('client');
    }
  }));

test.run();
