// only in test:all: it starts many clusters
import { execFile } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { type EventEmitter, once } from 'node:events';
import { request } from 'node:http';
import { request as secureRequest } from 'node:https';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { HttpServer } from '../../src/console/http-server.ts';
import type { PageJobs, PageRecords, PageState } from '../../src/console/page-data.ts';
import { Cluster, type ClusterOptions } from '../../src/index.ts';
import { type KeyPair, selfSigned } from '../../src/kafka/security/self-signed.ts';
import { sleep, until } from '../threads/fixtures.ts';

interface HttpResponse {
  readonly status: number | undefined;
  readonly headers: Readonly<Record<string, unknown>>;
  readonly body: string;
}

/** With any headers: fetch() would reject some of them. */
async function ask(
  { httpAddress = '' }: Pick<Cluster, 'httpAddress'>,
  path: string,
  { method = 'GET', headers = {} }: { method?: string; headers?: Record<string, string> } = {},
): Promise<HttpResponse> {
  const sent = request(`${httpAddress}${path}`, { method, headers, agent: false }).end();
  const [response] = await once(sent, 'response');
  return { status: response.statusCode, headers: response.headers, body: await text(response) };
}

async function get<T>(cluster: Cluster, path: string): Promise<T> {
  const { status, body } = await ask(cluster, path);
  assert.is(status, 200, body);
  return JSON.parse(body);
}

function post(cluster: Cluster, path: string): Promise<HttpResponse> {
  return ask(cluster, path, { method: 'POST', headers: { 'x-tidemark': 'test' } });
}

async function withHttp(options: ClusterOptions, run: (cluster: Cluster) => Promise<void>): Promise<void> {
  const cluster = await Cluster.start({ durability: 'memory', http: { port: 0 }, ...options });
  try {
    await run(cluster);
  } finally {
    await cluster.close();
  }
}

test('the server responds with the page, metrics and health, and only there', () =>
  withHttp({}, async (cluster) => {
    const page = await ask(cluster, '/');
    assert.is(page.status, 200);
    assert.match(page.body, /^<!doctype html>/);
    assert.match(String(page.headers['content-security-policy']), /^default-src 'none'; script-src 'sha256-/);
    const metrics = await ask(cluster, '/metrics');
    assert.is(metrics.status, 200);
    assert.match(String(metrics.headers['content-type']), /^text\/plain; version=0\.0\.4/);
    assert.match(metrics.body, /^# HELP /);
    assert.equal(await get(cluster, '/health/live'), { ok: true, problems: [] });
    assert.equal(await get(cluster, '/health/ready'), { ok: true, problems: [] });
    assert.is((await ask(cluster, '/', { method: 'HEAD' })).body, '');
    for (const path of ['/passwords', '//[', '/api/constructor'])
      assert.is((await ask(cluster, path)).status, 404, path);
    assert.is((await ask(cluster, '/', { method: 'DELETE', headers: { 'x-tidemark': '' } })).status, 404);
  }));

test('where others reach the page, it asks for a user of the cluster, and hides the password on its way', async () => {
  const listen = { port: 0, tls: true, users: { ada: 'secret' } };
  const http = { port: 0, host: '0.0.0.0' };
  const cluster = await Cluster.start({ durability: 'memory', listen, http });
  const statusOf = async (path: string, login?: string): Promise<number | undefined> => {
    const headers = login && { authorization: `Basic ${Buffer.from(login).toString('base64')}` };
    const options = { ca: cluster.certificate, agent: false, ...(headers && { headers }) };
    const sent = secureRequest(`${cluster.httpAddress}${path}`, options).end();
    const [response] = await once(sent, 'response');
    response.resume();
    return response.statusCode;
  };
  try {
    assert.match(cluster.httpAddress ?? '', /^https:/);
    // Whatever watches the process has no password.
    assert.is(await statusOf('/health/ready'), 200);
    for (const path of ['/', '/metrics', '/api/state']) {
      assert.is(await statusOf(path), 401, path);
      assert.is(await statusOf(path, 'ada:wrong'), 401, path);
    }
    assert.is(await statusOf('/metrics', 'ada:secret'), 200);
    assert.is(await statusOf('/metrics', 'bob:secret'), 401);
  } finally {
    await cluster.close();
  }
});

test('only users who may alter the cluster see records and stop brokers on the page', async () => {
  const listen = { port: 0, users: { ada: 'secret', bob: 'secret' } };
  const http = { port: 0, host: '0.0.0.0' };
  await withHttp({ brokers: 1, listen, http, config: { 'super.users': 'User:ada' } }, async (cluster) => {
    const statusOf = async (user: string, path: string, method = 'GET'): Promise<number | undefined> => {
      const authorization = `Basic ${Buffer.from(`${user}:secret`).toString('base64')}`;
      return (await ask(cluster, path, { method, headers: { authorization, 'x-tidemark': '1' } })).status;
    };
    assert.is(await statusOf('bob', '/api/state'), 403);
    assert.is(await statusOf('bob', '/api/broker?id=1&action=kill', 'POST'), 403);
    assert.is(cluster.status().brokers[0].state, 'running');
    assert.is(await statusOf('ada', '/api/state'), 200);
  });
});

test('only users who may describe the cluster get metrics and problems, by any name of the server', () => {
  const listen = { port: 0, users: { bob: 'secret' } };
  const http = { port: 0, host: '0.0.0.0' };
  return withHttp({ brokers: 1, listen, http, config: { 'super.users': 'User:ada' } }, async (cluster) => {
    const headers = { host: 'db1.example', authorization: `Basic ${btoa('bob:secret')}` };
    const seen = async () => [
      (await ask(cluster, '/metrics', { headers })).status,
      'problems' in JSON.parse((await ask(cluster, '/health/problems', { headers })).body),
    ];
    assert.equal(await seen(), [403, false]);
    await cluster.admin.createAcls([
      {
        principal: 'User:bob',
        operation: 'describe',
        resourceType: 'cluster',
        resourceName: 'kafka-cluster',
        patternType: 'literal',
        host: '*',
        permission: 'allow',
      },
    ]);
    assert.equal(await seen(), [200, true]);
  });
});

test('a page that points its own name to this machine learns only whether the cluster is healthy', () =>
  withHttp({ brokers: 1, http: { port: 0, host: '0.0.0.0', allowedHosts: ['App'] } }, async (cluster) => {
    const headers = { host: 'evil.example:8080' };
    assert.is((await ask(cluster, '/metrics', { headers })).status, 403);
    for (const path of ['/health/live', '/health/ready', '/health/problems'])
      assert.equal(Object.keys(JSON.parse((await ask(cluster, path, { headers })).body)), ['ok'], path);
    for (const host of ['app:8080', '10.1.2.3:8080'])
      for (const path of ['/', '/metrics'])
        assert.is((await ask(cluster, path, { headers: { host } })).status, 200, host);
  }));

test('the page lets in whom the brokers let in, also on this machine', async () => {
  const admins = { config: { 'super.users': 'User:ada' } };
  await withHttp({ listen: { port: 0, users: { ada: 'secret' } } }, async (cluster) => {
    for (const path of ['/', '/metrics', '/api/state']) assert.is((await ask(cluster, path)).status, 401);
    const { status, body } = await ask(cluster, '/health/ready');
    assert.equal([status, JSON.parse(body)], [200, { ok: true }]);
  });
  // Without logins everyone is ANONYMOUS, here too.
  await withHttp({ listen: { port: 0 }, ...admins }, async (cluster) => {
    assert.is((await ask(cluster, '/metrics')).status, 403);
    assert.is((await ask(cluster, '/api/state')).status, 403);
  });
});

test('where brokers ask for a certificate, the page does too', async () => {
  const certificateOf = (name: string) =>
    selfSigned({
      names: [name, '127.0.0.1'],
      fromMs: Date.now() - 1_000,
      untilMs: Date.now() + 1e9,
      serial: crypto.getRandomValues(new Uint8Array(8)),
    });
  const [server, ada, eve] = ['localhost', 'ada', 'eve'].map(certificateOf);
  const listen = { port: 0, tls: { ...server, clientCa: ada.cert } };
  const subject = new X509Certificate(ada.cert).subject.split('\n').reverse().join();
  await withHttp({ listen, config: { 'super.users': `User:${subject}` } }, async ({ httpAddress }) => {
    const statusOf = async (path: string, own?: KeyPair): Promise<number | undefined> => {
      const sent = secureRequest(`${httpAddress}${path}`, { ca: server.cert, agent: false, ...own }).end();
      const [response] = await once(sent, 'response');
      response.resume();
      return response.statusCode;
    };
    assert.is(await statusOf('/api/state', ada), 200);
    for (const own of [undefined, eve]) {
      assert.is(await statusOf('/metrics', own), 403);
      assert.is(await statusOf('/health/live', own), 200);
    }
  });
});

test('a foreign page gets nothing and changes nothing', () =>
  withHttp({ brokers: 3 }, async (cluster) => {
    const kill = '/api/broker?id=2&action=kill';
    for (const headers of [
      { origin: 'http://evil.example', 'x-tidemark': '1' },
      { host: 'evil.example', 'x-tidemark': '1' },
      { 'sec-fetch-site': 'cross-site', 'x-tidemark': '1' },
      {},
    ] as Record<string, string>[]) {
      assert.is((await ask(cluster, kill, { method: 'POST', headers })).status, 403, JSON.stringify(headers));
    }
    assert.is((await ask(cluster, '/api/state', { headers: { origin: 'http://evil.example' } })).status, 403);
    assert.equal(
      cluster.status().brokers.map(({ state }) => state),
      ['running', 'running', 'running'],
    );
  }));

test('brokers are killed and started, and the state tells of both and of the new leaders', () =>
  withHttp({ brokers: 3 }, async (cluster) => {
    await cluster.admin.createTopic('t', { partitions: 3 });
    const before = await get<PageState>(cluster, '/api/state?topic=t');
    assert.equal(
      before.brokers.map(({ leads }) => leads),
      [1, 1, 1],
    );
    assert.is(before.partitions.length, 3);
    assert.is((await post(cluster, '/api/broker?id=2&action=kill')).status, 200);
    const since = `/api/state?run=${before.run}&after=${before.last}`;
    const after = await get<PageState>(cluster, since);
    assert.is(after.brokers[1].state, 'failed');
    assert.ok(after.topics[0].leaders.every((leader) => leader === -1 || leader === -3));
    assert.equal(after.events[0], { what: 'action', broker: 2, action: 'kill', atMs: after.events[0].atMs });
    assert.ok(after.events.some(({ what }) => what === 'leader'));
    assert.is((await post(cluster, '/api/broker?id=2&action=start')).status, 200);
    await until('all replicas are in sync', async () => {
      const { topics } = await get<PageState>(cluster, since);
      return topics[0].leaders.every((leader) => leader > 0);
    });
  }));

test('a broker is paused and cut off, and the state says so', () =>
  withHttp({ brokers: 3 }, async (cluster) => {
    for (const [action, end, flag] of [
      ['pause', 'resume', 'isPaused'],
      ['isolate', 'heal', 'isIsolated'],
    ] as const) {
      const flags = async (): Promise<boolean[]> =>
        (await get<PageState>(cluster, '/api/state')).brokers.map((broker) => broker[flag]);
      await post(cluster, `/api/broker?id=3&action=${action}`);
      assert.equal(await flags(), [false, false, true]);
      await post(cluster, `/api/broker?id=3&action=${end}`);
      assert.equal(await flags(), [false, false, false]);
    }
  }));

test('an invalid request gets a response with a code and a message', () =>
  withHttp({}, async (cluster) => {
    for (const [path, status, code] of [
      ['/api/broker?id=9&action=kill', 400, 'INVALID_ARGUMENT'],
      ['/api/broker?id=1&action=explode', 400, 'INVALID_ARGUMENT'],
      ['/api/jobs?queue=none&action=retry', 404, 'UNKNOWN_TOPIC_OR_PARTITION'],
    ] as const) {
      const response = await post(cluster, path);
      assert.is(response.status, status, path);
      assert.is(JSON.parse(response.body).code, code);
    }
    assert.equal(await cluster.admin.listTopics(), []);
  }));

test('records are read by offset, by time, or the latest of all partitions', () =>
  withHttp({}, async (cluster) => {
    await cluster.admin.createTopic('t', { partitions: 2 });
    const records = Array.from({ length: 10 }, (_, n) => ({
      value: `v${n}`,
      partition: n % 2,
      timestamp: 1000 + n,
    }));
    await cluster.producer().sendBatch('t', records);
    const values = async (query: string): Promise<(string | undefined)[]> =>
      (await get<PageRecords>(cluster, `/api/records?topic=t&${query}`)).records.map(
        ({ value }) => value?.text,
      );
    assert.equal(await values('count=3'), ['v7', 'v8', 'v9']);
    assert.equal(await values('count=2&partition=1&offset=1'), ['v3', 'v5']);
    assert.equal(await values('timestamp=1006'), ['v6', 'v7', 'v8', 'v9']);
    assert.equal(await values('partition=0&offset=5'), []);
  }));

test('bytes that are no text are shown as digits, and long ones are cut', () =>
  withHttp({}, async (cluster) => {
    await cluster
      .producer()
      .sendBatch('t', [{ value: new Uint8Array([0xff, 0]) }, { value: 'é'.repeat(20_000), key: null }]);
    const { records } = await get<PageRecords>(cluster, '/api/records?topic=t');
    assert.equal(records[0].value, { text: 'ff00', size: 2, isBinary: true });
    assert.equal(records[1].value, { text: 'é'.repeat(8192), size: 40_000, isBinary: false });
    assert.is(records[1].key, null);
  }));

test('failed jobs are shown with their errors, and retried', () =>
  withHttp({}, async (cluster) => {
    const queue = cluster.queue('emails', { attempts: 1 });
    await queue.send({ to: 'ada' });
    const worker = queue.process(() => {
      throw new Error('no such address');
    });
    await until('the job has failed', async () => (await queue.stats()).failed === 1);
    await worker.close();
    const { jobs } = await get<PageJobs>(cluster, '/api/jobs?queue=emails');
    assert.equal(
      jobs.map(({ value, reason, attempts }) => ({ value, reason, attempts })),
      [{ value: '{"to":"ada"}', reason: 'Error: no such address', attempts: 1 }],
    );
    const { body } = await post(cluster, `/api/jobs?queue=emails&action=retry&id=${jobs[0].id}`);
    assert.equal(JSON.parse(body), { changed: 1 });
    assert.is((await queue.stats()).waiting, 1);
  }));

test('a port in use is rejected before any broker starts', () =>
  withHttp({}, async ({ httpAddress = '' }) => {
    const port = Number(new URL(httpAddress).port);
    const error = await Cluster.start({ durability: 'memory', http: { port } }).then(
      () => undefined,
      (reason) => reason,
    );
    assert.is(error?.code, 'ADDRESS_UNAVAILABLE');
    assert.ok(error.message.includes(String(port)));
  }));

test('before the cluster is ready the process is live, and not ready', async () => {
  const server = await HttpServer.listen({ host: '127.0.0.1', port: 0, allowedHosts: [] }, undefined, true);
  const at = { httpAddress: server.address };
  try {
    assert.is((await ask(at, '/health/live')).status, 200);
    assert.is((await ask(at, '/health/ready')).status, 503);
    assert.is((await ask(at, '/')).status, 200);
    for (const path of ['/metrics', '/api/state']) {
      const { status, body } = await ask(at, path);
      assert.is(status, 503);
      assert.is(JSON.parse(body).code, 'STARTING');
    }
  } finally {
    server.close();
  }
});

test('an error of the server after its start ends neither the server nor the process', async () => {
  const server = await HttpServer.listen({ host: '127.0.0.1', port: 0, allowedHosts: [] }, undefined, true);
  const at = { httpAddress: server.address };
  const found = new Promise<EventEmitter>((resolve) => {
    const take = (message: unknown): void => {
      unsubscribe('http.server.request.start', take);
      resolve((message as { readonly server: EventEmitter }).server);
    };
    subscribe('http.server.request.start', take);
  });
  try {
    await ask(at, '/health/live');
    // As when the process has no descriptor left for a new connection.
    for (let n = 0; n < 2; n++) (await found).emit('error', new Error('accept EMFILE'));
    assert.is((await ask(at, '/health/live')).status, 200);
  } finally {
    server.close();
  }
});

test('with ref: false neither the server nor an open page keeps the process alive', async () => {
  const program = `
    import { Cluster } from 'tidemark';
    const cluster = await Cluster.start({ durability: 'memory', ref: false, http: { port: 0 } });
    const { status } = await fetch(cluster.httpAddress + '/api/state');
    console.log(status);`;
  const run = promisify(execFile);
  const { stdout } = await run(process.execPath, ['--input-type=module', '-e', program], { timeout: 30_000 });
  assert.is(stdout, '200\n');
});

test('closing the cluster ends the server and its connections, and leaves nothing open', async () => {
  const cluster = await Cluster.start({ durability: 'memory', http: { port: 0 } });
  const { port } = new URL(cluster.httpAddress ?? '');
  const held = request({ port, path: '/api/state', headers: { connection: 'keep-alive' } }).end();
  const [response] = await once(held, 'response');
  const ended = once(response.socket, 'close');
  await text(response);
  await cluster.close();
  await ended;
  assert.is(cluster.httpAddress, `http://127.0.0.1:${port}`);
  const again = await Cluster.start({ durability: 'memory', http: { port: Number(port) } });
  await again.close();
  assert.not(process.getActiveResourcesInfo().includes('TCPServerWrap'));
  assert.not(process.getActiveResourcesInfo().includes('TCPSocketWrap'));
});

test('the remaining requests of a connection are dropped when it has closed', () =>
  withHttp({}, async (cluster) => {
    const { hostname, port } = new URL(cluster.httpAddress ?? '');
    const socket = connect({ host: hostname, port: Number(port) }).on('error', () => undefined);
    let served = 0;
    const health = cluster.health.bind(cluster);
    cluster.health = () => {
      served++;
      socket.destroy();
      return health();
    };
    socket.write(`GET /health/live HTTP/1.1\r\nHost: ${hostname}\r\n\r\n`.repeat(2_000));
    await until('the first is served', () => served > 0);
    await sleep(200);
    assert.ok(served < 1_000, `${served} requests`);
  }));

test.run();
