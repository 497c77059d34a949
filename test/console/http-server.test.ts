// real threads
import { execFile } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { type EventEmitter, once } from 'node:events';
import { request } from 'node:http';
import { request as secureRequest } from 'node:https';
import { connect, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Overview, ShownJob } from '../../src/console/calls.ts';
import { HttpServer } from '../../src/console/http-server.ts';
import { Cluster, type ClusterOptions } from '../../src/index.ts';
import { type KeyPair, selfSigned } from '../../src/kafka/security/self-signed.ts';
import { until } from '../threads/fixtures.ts';
import { WireClient } from '../threads/wire-client.ts';
import { CHANGE, recordingLogger, type Sent, send } from './fixtures.ts';

const OVERVIEW = '/?call=overview';
const PAUSE = { method: 'POST', body: '{"queue":"q","isPaused":true}' };
const LOCAL = { host: '127.0.0.1', port: 0, allowedHosts: [], role: undefined, faults: false };

const ask = ({ httpAddress }: Pick<Cluster, 'httpAddress'>, path: string, sent?: Sent) =>
  send(`${httpAddress}${path}`, sent);

async function get<T>(cluster: Cluster, path: string, sent?: Sent): Promise<T> {
  const { status, body } = await ask(cluster, path, sent);
  assert.is(status, 200, body);
  return JSON.parse(body);
}

async function withHttp(options: ClusterOptions, run: (cluster: Cluster) => Promise<void>): Promise<void> {
  const cluster = await Cluster.start({ brokers: 1, durability: 'memory', http: { port: 0 }, ...options });
  try {
    await run(cluster);
  } finally {
    await cluster.close();
  }
}

test('a minor problem is listed, but does not fail the check', () =>
  withHttp({}, async (cluster) => {
    const check = async () => {
      const { status, body } = await ask(cluster, '/health/problems');
      return [status, JSON.parse(body).problems.length];
    };
    const queue = cluster.queue('q', { attempts: 1 }).on('failed', () => undefined);
    await queue.send('a');
    const worker = queue.process(() => Promise.reject(new Error('full')));
    await queue.idle();
    await worker.close();
    assert.equal(await check(), [200, 1]);
    await queue.send('b');
    assert.equal(await check(), [200, 2]);
    await cluster.stopBroker(1);
    assert.is((await check())[0], 503);
  }));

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
    for (const path of ['/passwords', '//[', '/health/other'])
      assert.is((await ask(cluster, path)).status, 404, path);
    assert.is((await ask(cluster, '/', { method: 'DELETE', headers: CHANGE })).status, 405);
    assert.is((await get<Overview>(cluster, OVERVIEW)).role, 'administer');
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
    for (const path of ['/', '/metrics', OVERVIEW]) {
      assert.is(await statusOf(path), 401, path);
      assert.is(await statusOf(path, 'ada:wrong'), 401, path);
    }
    assert.is(await statusOf('/metrics', 'ada:secret'), 200);
    assert.is(await statusOf('/metrics', 'bob:secret'), 401);
  } finally {
    await cluster.close();
  }
});

test('only users who may alter the cluster use the console', async () => {
  const listen = { port: 0, users: { ada: 'secret', bob: 'secret' } };
  const http = { port: 0, host: '0.0.0.0' };
  await withHttp({ listen, http, config: { 'super.users': 'User:ada' } }, async (cluster) => {
    const statusOf = async (user: string, path: string, method = 'GET'): Promise<number | undefined> => {
      const authorization = `Basic ${Buffer.from(`${user}:secret`).toString('base64')}`;
      return (await ask(cluster, path, { method, headers: { authorization, ...CHANGE } })).status;
    };
    assert.is(await statusOf('bob', OVERVIEW), 403);
    assert.is(await statusOf('bob', '/?call=pauseQueue', 'POST'), 403);
    const headers = { authorization: `Basic ${btoa('ada:secret')}` };
    assert.is((await get<Overview>(cluster, OVERVIEW, { headers })).role, 'administer');
  });
});

test("a change goes to the cluster's logger, with the user who has logged in", () => {
  const logger = recordingLogger();
  return withHttp({ listen: { port: 0, users: { ada: 'secret' } }, logger }, async (cluster) => {
    await cluster.queue('q').ready();
    const headers = { ...CHANGE, authorization: `Basic ${btoa('ada:secret')}` };
    await get(cluster, '/?call=pauseQueue', { ...PAUSE, headers });
    const [{ user, address, call }] = logger.lines.filter(({ event }) => event === 'console');
    assert.equal([user, address, call], ['User:ada', '127.0.0.1', 'pauseQueue']);
  });
});

test('http.redact hides a value', () =>
  withHttp({ http: { port: 0, redact: () => 0 } }, async (cluster) => {
    await cluster.queue('q').send('secret', { id: 'a' });
    const { value } = await get<ShownJob>(cluster, '/?call=job&with={"queue":"q","id":"a"}');
    assert.is(value.text, '0');
  }));

test('only users who may describe the cluster get metrics and problems, by any name of the server', () => {
  const listen = { port: 0, users: { bob: 'secret' } };
  const http = { port: 0, host: '0.0.0.0' };
  return withHttp({ listen, http, config: { 'super.users': 'User:ada' } }, async (cluster) => {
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
  withHttp({ http: { port: 0, host: '0.0.0.0', allowedHosts: ['App'] } }, async (cluster) => {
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
    for (const path of ['/', '/metrics', OVERVIEW]) assert.is((await ask(cluster, path)).status, 401);
    const { status, body } = await ask(cluster, '/health/ready');
    assert.equal([status, JSON.parse(body)], [200, { ok: true }]);
  });
  // Without logins everyone is ANONYMOUS, here too.
  await withHttp({ listen: { port: 0 }, ...admins }, async (cluster) => {
    assert.is((await ask(cluster, '/metrics')).status, 403);
    assert.is((await ask(cluster, OVERVIEW)).status, 403);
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
    assert.is(await statusOf(OVERVIEW, ada), 200);
    for (const own of [undefined, eve]) {
      assert.is(await statusOf('/metrics', own), 403);
      assert.is(await statusOf('/health/live', own), 200);
    }
  });
});

test('a foreign page gets nothing and changes nothing', () =>
  withHttp({}, async (cluster) => {
    const queue = cluster.queue('q');
    await queue.send('a');
    const pause = async (headers: Record<string, string>) => [
      (await ask(cluster, '/?call=pauseQueue', { ...PAUSE, headers })).status,
      (await queue.stats()).isPaused,
    ];
    for (const headers of [
      { origin: 'http://evil.example' },
      { host: 'evil.example' },
      { 'sec-fetch-site': 'cross-site' },
    ] as Record<string, string>[]) {
      assert.equal(await pause({ ...headers, ...CHANGE }), [403, false], JSON.stringify(headers));
      assert.is((await ask(cluster, OVERVIEW, { headers })).status, 403);
    }
    assert.equal(await pause({}), [403, false]);
    assert.equal(await pause(CHANGE), [200, true]);
  }));

test('without a login the console is read-only for other machines, unless http.role says otherwise', async () => {
  for (const [http, role, status] of [
    [{ host: '0.0.0.0' }, 'view', 403],
    [{ host: '0.0.0.0', role: 'operate' }, 'operate', 200],
    [{ role: 'view' }, 'view', 403],
  ] as const)
    await withHttp({ http: { port: 0, ...http } }, async (cluster) => {
      await cluster.queue('q').send('a');
      assert.is((await get<Overview>(cluster, OVERVIEW)).role, role);
      assert.is((await ask(cluster, '/?call=pauseQueue', { ...PAUSE, headers: CHANGE })).status, status);
    });
});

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
  const server = await HttpServer.listen(LOCAL, undefined, true);
  const at = { httpAddress: server.address };
  try {
    assert.is((await ask(at, '/health/live')).status, 200);
    assert.is((await ask(at, '/health/ready')).status, 503);
    for (const path of ['/', '/metrics', OVERVIEW]) {
      const { status, body } = await ask(at, path);
      assert.is(status, 503);
      assert.is(JSON.parse(body).code, 'STARTING');
    }
  } finally {
    server.close();
  }
});

test('an error of the server after its start ends neither the server nor the process', async () => {
  const server = await HttpServer.listen(LOCAL, undefined, true);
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
    const { status } = await fetch(cluster.httpAddress + '${OVERVIEW}');
    console.log(status);`;
  const run = promisify(execFile);
  const { stdout } = await run(process.execPath, ['--input-type=module', '-e', program], { timeout: 30_000 });
  assert.is(stdout, '200\n');
});

test('closing the cluster ends the server and its connections, and leaves nothing open', async () => {
  const cluster = await Cluster.start({ durability: 'memory', http: { port: 0 } });
  const { port } = new URL(cluster.httpAddress ?? '');
  const held = request({ port, path: OVERVIEW, headers: { connection: 'keep-alive' } }).end();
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
    const accepted = new Promise<Socket>((resolve) => {
      subscribe('net.server.socket', function take(message) {
        unsubscribe('net.server.socket', take);
        resolve((message as { readonly socket: Socket }).socket);
      });
    });
    const socket = connect({ host: hostname, port: Number(port) }).on('error', () => undefined);
    let served = 0;
    const health = cluster.health.bind(cluster);
    cluster.health = () => {
      served++;
      socket.destroy();
      return health();
    };
    socket.write(`GET /health/live HTTP/1.1\r\nHost: ${hostname}\r\n\r\n`.repeat(16));
    const serverSide = await accepted;
    await until('the server has closed the connection', () => serverSide.closed);
    assert.ok(served > 0 && served < 16, `${served} requests`);
  }));

/** Pipelines requests for the metrics on one connection. Resolves to the statuses once the server has closed it. */
async function pipelined({ httpAddress = '' }: Cluster, headers: string, count: number): Promise<string[]> {
  const client = await WireClient.connect(new URL(httpAddress).host, true);
  const head = `GET /metrics HTTP/1.1\r\n${headers}`;
  client.socket.write(`${`${head}\r\n`.repeat(count - 1)}${head}Connection: close\r\n\r\n`);
  await client.ended;
  return client.text.match(/(?<=HTTP\/1\.1 )\d+/g) ?? [];
}

for (const [kind, headers] of [
  ['with a Host', 'Host: localhost\r\n'],
  ['without a Host', ''],
  ['with an unknown Expect', 'Host: localhost\r\nExpect: other\r\n'],
])
  test(`requests ${kind} need the login, and too many of them close only their connection`, () =>
    withHttp({ listen: { port: 0, users: { ada: 'secret' } } }, async (cluster) => {
      const { length } = await pipelined(cluster, headers, 100);
      assert.ok(length < 16, `${length} responses`);
      assert.equal(await pipelined(cluster, headers, 16), Array(16).fill('401'));
      const login = `Authorization: Basic ${btoa('ada:secret')}\r\n`;
      assert.equal(await pipelined(cluster, headers + login, 1), ['200']);
    }));

test.run();
