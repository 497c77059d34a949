// real threads
// time limit: 180 s
import { once } from 'node:events';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Overview } from '../../src/console/calls.ts';
import { Cluster, openQueue } from '../../src/index.ts';
import { CHANGE, send } from '../console/fixtures.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { tidemark } from './fixtures.ts';
import { launch } from './program-fixtures.ts';

/** Runs the command until `use` is done. It must then end cleanly on SIGINT. Resolves to its stderr. */
async function withConsole(args: readonly string[], use: (url: string) => Promise<void>): Promise<string> {
  const { child, ended } = launch(['console', '--port', '0', ...args], '', 150_000);
  try {
    const line = await Promise.race([
      once(child.stdout as NodeJS.ReadableStream, 'data'),
      ended.then(({ err }) => Promise.reject(new Error(`the console has ended: ${err}`))),
    ]);
    await use(/http:\S+/.exec(String(line))?.[0] ?? '');
  } finally {
    child.kill('SIGINT');
    await ended;
  }
  const { exitCode, err } = await ended;
  assert.is(exitCode, 0, err);
  return err;
}

const overviewOf = async (url: string): Promise<Overview> =>
  JSON.parse((await send(`${url}/?call=overview`)).body);
const waitingIn = async (url: string) => (await overviewOf(url)).queues[0]?.counts?.waiting;

async function pause(url: string): Promise<number> {
  const body = '{"queue":"emails","isPaused":true}';
  return (await send(`${url}/?call=pauseQueue`, { method: 'POST', headers: CHANGE, body })).status;
}

test('it leaves the directory to a host that restarts, and hosts it only if there is none at first', () =>
  withDirectory(async (dataDir) => {
    let host = await Cluster.start({ dataDir, brokers: 1 });
    try {
      await host.queue('emails').send('a');
      await withConsole(['--data', dataDir], async (url) => {
        await until('the job is shown', async () => (await waitingIn(url)) === 1);
        assert.is((await send(url, { headers: { host: 'evil.example' } })).status, 403);
        assert.is((await send(`${url}/health/ready`)).status, 404);
        await host.close();
        assert.is(await waitingIn(url), undefined);
        host = await Cluster.start({ dataDir });
        await host.queue('emails').send('b');
        await until('the new host is shown', async () => (await waitingIn(url)) === 2);
        await host.close();
      });
    } finally {
      await host.close();
    }

    const err = await withConsole(['--data', dataDir], async (url) => {
      const queue = await openQueue('emails', { dataDir, host: false });
      try {
        await until('the jobs are shown', async () => (await waitingIn(url)) === 2);
        assert.equal([await pause(url), (await queue.stats()).isPaused], [200, true]);
      } finally {
        await queue.close();
      }
    });
    assert.match(err, /"event":"console".*"call":"pauseQueue"/);
  }));

test('over TCP and for other machines it is read-only, and a port in use names its option', async () => {
  const cluster = await Cluster.start({ brokers: 1, durability: 'memory', listen: { port: 0 } });
  try {
    await cluster.queue('emails').send('a');
    const bootstrap = ['--bootstrap', cluster.addresses[0], '--host', '0.0.0.0'];
    await withConsole([...bootstrap, '--allowed-hosts', 'app,nas'], async (url) => {
      await until('the job is shown', async () => (await waitingIn(url)) === 1);
      assert.equal([(await overviewOf(url)).role, await pause(url)], ['view', 403]);
      assert.is((await send(url, { headers: { host: 'nas:8080' } })).status, 200);
      assert.is((await send(url, { headers: { host: 'evil.example' } })).status, 403);
      const { exitCode, err } = await tidemark('console', ...bootstrap, '--port', new URL(url).port);
      assert.is(exitCode, 1);
      assert.match(err, '--port');
      await cluster.close();
      const isReported = async () =>
        (await overviewOf(url)).problems.some(({ path }) => path[0] === 'brokers');
      await until('the overview says that the cluster is gone', isReported, 60_000);
    });
  } finally {
    await cluster.close();
  }
});

test.run();
