// Clients that log in with SASL: those of others with their own code, and ours where a test needs single messages.
// time limit: 120 s
import { once } from 'node:events';
import { connect as connectSocket } from 'node:net';
import { join } from 'node:path';
import { Admin } from '@platformatic/kafka';
import type { KafkaConfig } from 'kafkajs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { errorNumber } from '../../src/engine/common/errors.ts';
import { Cluster, connect } from '../../src/index.ts';
import { GUESS_INTERVAL_MS } from '../../src/kafka/limits.ts';
import { saslAuthenticate, saslHandshake } from '../../src/kafka/protocol/access.ts';
import { apiVersions } from '../../src/kafka/protocol/cluster.ts';
import { metadata } from '../../src/kafka/protocol/topics.ts';
import { METADATA_LOG, tidemark } from '../cli/fixtures.ts';
import { valuesOf } from '../cluster/helpers.ts';
import { send } from '../console/fixtures.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { newKafka } from '../tools/kafkajs.ts';
import { LONG_SESSION, until, withCluster } from './fixtures.ts';
import { encodeRequest, WireClient } from './wire-client.ts';

process.env.KAFKAJS_NO_PARTITIONER_WARNING = '1';
const password = 'p=ss,wörd';
const options = { brokers: 1, listen: { port: 0, users: { alice: password } } };
const mechanisms = ['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512'] as const;
/** The client waits only seconds by default, and does not retry here. */
const CONNECTION_TIMEOUT_MS = 30_000;

/** The topics that kafkajs finds with this login. */
async function kafkajsTopics(cluster: Cluster, sasl: KafkaConfig['sasl']): Promise<string[]> {
  const kafka = newKafka(cluster.addresses, { retry: { retries: 0 }, ...(sasl && { sasl }) });
  const admin = kafka.admin();
  try {
    await admin.connect();
    return await admin.listTopics();
  } finally {
    await admin.disconnect();
  }
}

async function platformaticTopics(
  cluster: Cluster,
  mechanism: (typeof mechanisms)[number],
  password: string,
  username = 'alice',
): Promise<string[]> {
  const sasl = { mechanism, username, password };
  const admin = new Admin({
    clientId: 'c',
    bootstrapBrokers: [...cluster.addresses],
    retries: 0,
    sasl,
    connectTimeout: CONNECTION_TIMEOUT_MS,
  });
  try {
    return await admin.listTopics();
  } finally {
    await admin.close();
  }
}

test('kafkajs and @platformatic/kafka log in with each mechanism', () =>
  withCluster(options, async (cluster) => {
    for (const mechanism of mechanisms) {
      const sasl = { mechanism: mechanism.toLowerCase(), username: 'alice', password } as KafkaConfig['sasl'];
      assert.equal(await kafkajsTopics(cluster, sasl), ['t'], `kafkajs, ${mechanism}`);
      assert.equal(
        await platformaticTopics(cluster, mechanism, password),
        ['t'],
        `platformatic, ${mechanism}`,
      );
    }
  }));

test('a wrong password and an unknown user get the same response, after the same time', () =>
  withCluster(options, async (cluster) => {
    const responses: { errorCode: number; errorMessage: string | null; tookMs: number }[] = [];
    for (const user of ['alice', 'nobody']) {
      const client = await WireClient.connect(cluster.addresses[0]);
      await client.ask(saslHandshake, 1, { mechanism: 'PLAIN' });
      const beganAtMs = performance.now();
      const authBytes = Buffer.from(`\0${user}\0wrong`);
      const { errorCode, errorMessage } = await client.ask(saslAuthenticate, 2, { authBytes });
      responses.push({ errorCode, errorMessage, tookMs: performance.now() - beganAtMs });
      await client.ended;
    }
    const [known, unknown] = responses;
    assert.is(known.errorCode, errorNumber('SASL_AUTHENTICATION_FAILED'));
    assert.is(unknown.errorCode, known.errorCode);
    assert.is(unknown.errorMessage, known.errorMessage);
    for (const { tookMs } of responses) assert.ok(tookMs >= 195, `${tookMs} ms`);
  }));

/** Logs in with PLAIN on a new connection, and resolves to the error code. */
async function tryPassword(address: string, user: string, secret: string): Promise<number> {
  const client = await WireClient.connect(address);
  await client.ask(saslHandshake, 1, { mechanism: 'PLAIN' });
  const { errorCode } = await client.ask(saslAuthenticate, 2, {
    authBytes: Buffer.from(`\0${user}\0${secret}`),
  });
  await client.close();
  return errorCode;
}

const basic = (login: string): string => `Basic ${Buffer.from(login).toString('base64')}`;

async function tryConsole({ httpAddress }: Cluster, login: string): Promise<number> {
  return (await send(`${httpAddress}/metrics`, { headers: { authorization: basic(login) } })).status;
}

test('brokers and the console share one limit on guesses', () =>
  withCluster({ ...options, brokers: 2, http: { port: 0 } }, async (cluster) => {
    const beganAtMs = performance.now();
    const results = await Promise.all([
      ...cluster.addresses.map((address) => tryPassword(address, 'alice', 'wrong')),
      tryConsole(cluster, 'alice:wrong'),
    ]);
    const failed = errorNumber('SASL_AUTHENTICATION_FAILED');
    assert.equal(results, [failed, failed, 401]);
    assert.ok(performance.now() - beganAtMs >= 2 * GUESS_INTERVAL_MS);
  }));

test('in the console, a password that was right before waits like a wrong one', () =>
  withCluster({ ...options, http: { port: 0 } }, async (cluster) => {
    assert.is(await tryConsole(cluster, `alice:${password}`), 200);
    const beganAtMs = performance.now();
    assert.is(await tryConsole(cluster, 'alice:wrong'), 401);
    assert.is(await tryConsole(cluster, `alice:${password}`), 200);
    assert.ok(performance.now() - beganAtMs >= GUESS_INTERVAL_MS);
  }));

test('wrong logins under a hundred names do not lock out the users of that address', () =>
  withCluster({ ...options, http: { port: 0 } }, async (cluster) => {
    const [address] = cluster.addresses;
    const names = Array.from({ length: 100 }, (_, n) => `invented${n}`);
    await Promise.all(
      names.flatMap((name) => [tryPassword(address, name, 'wrong'), tryConsole(cluster, `${name}:wrong`)]),
    );
    assert.is(await tryPassword(address, 'alice', password), 0);
    assert.is(await tryConsole(cluster, `alice:${password}`), 200);
  }));

test('guesses whose clients have hung up do not keep the user waiting', () =>
  withCluster({ ...options, http: { port: 0 } }, async (cluster) => {
    const [address] = cluster.addresses;
    const { hostname, port } = new URL(cluster.httpAddress ?? '');
    // The guesses of either kind would take longer than a login may.
    const hangUps = Array.from({ length: 50 }, async () => {
      const client = await WireClient.connect(address);
      await client.ask(saslHandshake, 1, { mechanism: 'PLAIN' });
      client.socket.write(encodeRequest(saslAuthenticate, 2, { authBytes: Buffer.from('\0alice\0wrong') }));
      const browser = connectSocket(Number(port), hostname).resume();
      browser.end(`GET / HTTP/1.1\r\nHost: ${hostname}\r\nAuthorization: ${basic('alice:wrong')}\r\n\r\n`);
      await once(browser, 'close');
      return client;
    });
    const clients = await Promise.all(hangUps);
    // The broker has served the guesses by the time that a later login is done.
    await tryPassword(address, 'nobody', 'wrong');
    await Promise.all(clients.map((client) => client.close()));
    assert.is(await tryPassword(address, 'alice', password), 0);
  }));

test('before the login a broker says what it serves, and nothing else', () =>
  withCluster(options, async (cluster) => {
    const client = await WireClient.connect(cluster.addresses[0]);
    assert.ok((await client.ask(apiVersions, 0, {})).apiKeys.length > 0);
    const outcome = await client.ask(metadata, 9, { topics: null }).then(
      () => 'responded',
      () => 'ended',
    );
    assert.is(outcome, 'ended');
  }));

/** Logs in as alice, and resolves to the connection and the lifetime of its session. */
async function logIn(cluster: Cluster): Promise<[WireClient, number]> {
  const client = await WireClient.connect(cluster.addresses[0]);
  await client.ask(saslHandshake, 1, { mechanism: 'PLAIN' });
  const login = await client.ask(saslAuthenticate, 2, { authBytes: Buffer.from(`\0alice\0${password}`) });
  return [client, login.sessionLifetimeMs];
}

test('a client learns the lifetime of its session, and kafkajs logs in again on the same connection', () =>
  withCluster({ ...options, config: { 'connections.max.reauth.ms': 600_000 } }, async (cluster) => {
    const [client, lifetimeMs] = await logIn(cluster);
    assert.is(lifetimeMs, 600_000);
    assert.ok((await client.ask(metadata, 9, { topics: null })).topics.length > 0);
    await client.close();
    const producer = newKafka(cluster.addresses, {
      retry: { retries: 0 },
      sasl: { mechanism: 'plain', username: 'alice', password },
      // With this, its session always seems about to end.
      reauthenticationThreshold: lifetimeMs,
    }).producer();
    let logins = 0;
    producer.on(producer.events.REQUEST, ({ payload }) => {
      if (payload.apiKey === saslAuthenticate.key) logins++;
    });
    await producer.connect();
    for (let n = 0; n < 3; n++) {
      const before = logins;
      await producer.send({ topic: 't', messages: [{ value: `${n}` }] });
      assert.ok(logins > before);
    }
    await producer.disconnect();
    assert.equal(await valuesOf(cluster), ['0', '1', '2']);
  }));

test('our client outlasts its session, and one that does not log in again is disconnected', () =>
  withCluster({ ...options, config: { 'connections.max.reauth.ms': 1_000 } }, async (cluster) => {
    // A stall between the login and the first request ends an attempt.
    const open = (): ReturnType<typeof connect> =>
      connect({ brokers: cluster.addresses, sasl: { username: 'alice', password } }).catch(open);
    const client = await open();
    const producer = client.producer();
    await producer.send('t', { value: 'first' });
    const [other] = await logIn(cluster);
    let sent = 1;
    await until('the later session has ended', async () => {
      const response = await other.ask(metadata, 9, { topics: null }).catch(() => undefined);
      await producer.send('t', { value: `${sent++}` });
      return response === undefined;
    });
    await client.close();
    assert.is((await valuesOf(cluster)).length, sent);
  }));

test('users that are added at runtime can log in until they are deleted, also after a restart', () =>
  withDirectory(async (dataDir) => {
    const topicsOf = (cluster: Cluster, secret: string) =>
      platformaticTopics(cluster, 'SCRAM-SHA-512', secret, 'bob').then(
        () => 'in',
        () => 'out',
      );
    const first = await Cluster.start({ dataDir, ...options, config: LONG_SESSION });
    const remote = await connect({ brokers: first.addresses, sasl: { username: 'alice', password } });
    assert.is(await topicsOf(first, 'one'), 'out');
    await remote.admin.setUser('bob', 'one');
    assert.is(await topicsOf(first, 'one'), 'in');
    await remote.close();
    await first.close();

    const { out } = await tidemark('log', 'dump', join(dataDir, METADATA_LOG), '--records');
    assert.match(out, /"type":"user","name":"bob"/);
    const secrets = Array.from(out.matchAll(/"(?:salt|storedKey|serverKey)":"(.*?)"/g), ([, value]) => value);
    assert.equal([...new Set(secrets)], ['hidden']);

    const second = await Cluster.start({ dataDir, ...options, config: LONG_SESSION });
    assert.equal(await second.admin.listUsers(), ['alice', 'bob']);
    assert.is(await topicsOf(second, 'one'), 'in');
    await second.admin.setUser('bob', 'two');
    assert.is(await topicsOf(second, 'one'), 'out');
    await second.admin.deleteUser('bob');
    assert.is(await topicsOf(second, 'two'), 'out');
    const rejected = await second.admin.setUser('alice', 'x').catch((error) => error);
    assert.is(rejected.code, 'UNACCEPTABLE_CREDENTIAL');
    await second.close();
  }));

test.run();
