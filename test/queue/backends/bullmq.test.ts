// The options of the backend on BullMQ, as far as they need no server.
// real threads
import { inspect } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { bullmq } from '../../../src/queue/backends/bullmq/index.ts';
import { NOT_RUN } from '../../../src/queue/backends/bullmq/jobs.ts';
import { freePorts } from '../../threads/fixtures.ts';
import { assertOpenings, type Case, PASSWORD } from './open-failures.ts';

const port = await freePorts();
const redis = `redis://:${encodeURIComponent(PASSWORD)}@127.0.0.1:${port}`;
const postgres = `postgres://ada:${encodeURIComponent(PASSWORD)}@127.0.0.1:${port}/jobs`;

const to = (connection: unknown, others: object = {}) => ({ backend: { connection }, ...others });

const packages: Case[] = [
  [to(redis, { missing: 'bullmq' }), 'UNSUPPORTED', /npm install bullmq/],
  ...['5.70.0', '6.8.9', '7.0.0'].map((version): Case => [to(redis, { version }), 'UNSUPPORTED', /6\.9/]),
  [to(redis, { missing: 'ioredis' }), 'UNSUPPORTED', /npm install ioredis/],
  [to(postgres, { missing: 'pg' }), 'UNSUPPORTED', /npm install pg/],
];

const down = [
  ...[redis, { url: redis }, { host: '127.0.0.1', port, password: PASSWORD }],
  ...[
    postgres,
    { connectionString: postgres },
    { host: '127.0.0.1', port, database: 'jobs', password: PASSWORD },
  ],
].map((connection): Case => [to(connection), 'QUEUE_UNAVAILABLE', /unavailable/]);

const malformed = [
  ...[
    `redis://:${PASSWORD}@localhost`,
    'redis://:hunter%@localhost',
    'redis://:hunter@[',
    'redis://a:1/hunter@b',
  ],
  ...[
    'postgres://ada:1#hunter@localhost',
    'mysql://ada:hunter@localhost',
    'hunter@localhost:6379',
    '',
    5,
    null,
  ],
].map((connection): Case => [to(connection), 'INVALID_ARGUMENT', /URL/]);

/** The clients take the beginning of each of these passwords for the server's port. */
const misread = ['?hunter', '?a=hunter', '#hunter', '/hunter'].flatMap((rest): Case[] => {
  const address = `127.0.0.1:${port}${rest}@server`;
  const withoutPort = new RegExp(`^(?!.*${port}).*encodeURIComponent`);
  return [
    [to(`redis://${address}`), 'INVALID_ARGUMENT', withoutPort],
    [to({ url: `redis://${address}` }), 'QUEUE_UNAVAILABLE', withoutPort],
    [to({ connectionString: `postgres://${address}/jobs` }), 'QUEUE_UNAVAILABLE', withoutPort],
  ];
});

/** Each of these has a password where the clients expect the host or the database. */
const misplaced = [
  { connectionString: '/no/socket user=ada password=hunter' },
  `postgres://127.0.0.1:${port}/jobs;Password=hunter`,
  `redis://127.0.0.1:${port}/0,password=hunter`,
].map((connection): Case => [to(connection), 'QUEUE_UNAVAILABLE']);

const options: Case[] = [
  [to(redis, { name: 'a:b' }), 'INVALID_ARGUMENT', /name/],
  [{ backend: redis }, 'INVALID_ARGUMENT', /connection/],
  [{ backend: { url: redis } }, 'INVALID_ARGUMENT', /url/],
  [{ backend: { connection: postgres, prefix: 'p' } }, 'INVALID_ARGUMENT', /prefix/],
  ...[`${redis}?keyPrefix=app`, { url: redis, keyPrefix: 'app' }, { options: { keyPrefix: 'app' } }].map(
    (connection): Case => [to(connection), 'INVALID_ARGUMENT', /keyPrefix/],
  ),
  [{ backend: { connection: redis, timeoutMs: 0 } }, 'INVALID_ARGUMENT', /timeoutMs/],
  [to(redis, { options: { backend: redis } }), 'INVALID_ARGUMENT', /bullmq\(/],
  [to(redis, { options: { connection: redis } }), 'INVALID_ARGUMENT', /connection/],
  [to(redis, { options: { attempts: 0 } }), 'INVALID_ARGUMENT', /attempts/],
  [to(redis, { options: { orderBy: 'key' } }), 'UNSUPPORTED', /orderBy/],
  ...Object.entries({
    dataDir: './data',
    durability: 'os',
    host: false,
    listen: true,
    http: true,
    hostTimeoutMs: 1,
  }).map(
    ([name, value]): Case => [
      to(redis, { options: { [name]: value } }),
      'INVALID_ARGUMENT',
      new RegExp(`option ${name}`),
    ],
  ),
];

// One process serves all cases, because loading BullMQ takes most of the time.
test('a missing package, a server that is down, a malformed URL and wrong options each have their error', () =>
  assertOpenings([...packages, ...down, ...malformed, ...misread, ...misplaced, ...options]));

test('a server has one name, and so its queues have one owner, however its address is written', () => {
  const servers = [
    ['redis://localhost', 'redis://:secret@localhost:6379/0', {}, { options: { port: 6379, db: 0 } }],
    ['redis://localhost/1', { db: 1 }],
    ['redis://a:1', 'redis://a:1?password=b@c', { url: 'rediss://a:1/?family=6' }, { host: 'a', port: 1 }],
    [
      'postgres://ada:secret@a/jobs?tag=b@c',
      'postgres://ada@a/jobs',
      { connectionString: 'postgresql://a:5432/jobs' },
      { host: 'a', database: 'jobs' },
    ],
    [{ path: '/run/redis.sock' }],
    [{ sentinels: [], name: 'main' }],
  ];
  const names = servers.map((forms) => [...new Set(forms.map((connection) => bullmq({ connection }).name))]);
  for (const each of names) assert.equal(each, [each[0]]);
  assert.is(new Set(names.flat()).size, servers.length);
  assert.is(bullmq({ connection: {}, prefix: 'bull' }).name, names[0][0]);
  assert.is.not(bullmq({ connection: {}, prefix: 'mine' }).name, names[0][0]);
});

test('a backend shows its address only if the URL is valid and the address is plain', () => {
  for (const connection of [
    { connectionString: 'host=db user=app password=hunter' },
    { url: 'hunter' },
    { host: 'redis://:hunter@cache' },
    'redis://cache,password=hunter',
    'redis://cache%2Cpassword%3Dhunter',
    'postgres://db/jobs?port=1 password=hunter',
  ])
    assert.not.match(inspect(bullmq({ connection })), 'hunter');
  for (const address of ['[::1]:1/jobs', 'db-1.example.com:1/my_jobs', '%2Frun%2Fpg:1/jobs'])
    assert.is(bullmq({ connection: `postgres://${address}` }).name, `BullMQ at ${address}`);
});

test('the stored log line of a job that was fetched but not run keeps its text', () => {
  assert.is(NOT_RUN, 'A worker has given the job back without running it.');
});

test.run();
