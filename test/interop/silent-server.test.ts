// A queue whose server accepts connections and never responds.
// only in interop: it needs Redis and PostgreSQL
// time limit: 180 s
import { inspect } from 'node:util';
import { test } from 'uvu';
import { TidemarkError } from '../../src/index.ts';
import { ignore } from '../queue/api-fixtures.ts';
import { settlesWithin } from './bad-connections/settles-within.ts';
import { PASSWORD, startSite } from './bad-connections/sites.ts';
import { testBackends } from './bad-connections/test-backends.ts';

const CALL_TIMEOUT_MS = 5_000;
/** `connect()` gives each address this long, whatever the timeout of later calls is. */
const CONNECT_TIMEOUT_MS = 10_000;

testBackends(
  'if a server never responds, each call fails in time, with the address and no password',
  async (backend) => {
    await using site = await startSite(backend, { hasLogin: true });
    // Creating the queue can take longer than the short timeout.
    const id = await (await site.openDirect({})).send('a');
    const queue = (await site.openProxied({}, CALL_TIMEOUT_MS)).on('warning', ignore);
    await queue.ready();
    site.proxy.silence();
    const calls = {
      open: site.openProxied({}, CALL_TIMEOUT_MS),
      send: queue.send('b'),
      sendBatch: queue.sendBatch([{ value: 'c' }]),
      get: queue.get(id),
      list: queue.list(),
      stats: queue.stats(),
      cancel: queue.cancel(id),
      retry: queue.retry(id),
      remove: queue.remove(id),
      signal: queue.signal(id, 'go', 1),
      pause: queue.pause(),
      configure: queue.configure({ limit: { running: 1 } }),
      schedule: queue.schedule('daily', { cron: '0 3 * * *' }, 'd'),
      // Over TCP, result() has no timeout: it waits through an outage until its signal aborts.
      ...(backend !== 'TCP' && { result: queue.result(id) }),
    };
    const failures = Object.entries(calls).map(async ([name, call]) => {
      const limitMs = backend === 'TCP' && name === 'open' ? CONNECT_TIMEOUT_MS : CALL_TIMEOUT_MS;
      if (!(await settlesWithin(limitMs, call))) return [`${backend}: ${name} did not end in time`];
      const error: unknown = await call.catch((thrown) => thrown);
      const shown = inspect(error, { depth: null });
      const namesAddress = error instanceof TidemarkError && error.message.includes(site.proxy.address);
      return namesAddress && !shown.includes(PASSWORD) ? [] : [`${backend}: ${name} ended with ${shown}`];
    });
    return (await Promise.all(failures)).flat();
  },
);

test.run();
