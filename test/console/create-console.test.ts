// Mounts the console in frameworks. That this file passes types.test.ts without casts shows that the types fit them.
// real threads
// time limit: 180 s
import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Overview, ShownJob } from '../../src/console/calls.ts';
import { createConsole, type Role } from '../../src/console/index.ts';
import type { Queue } from '../../src/index.ts';
import { shareCluster } from '../queue/api-fixtures.ts';
import { installCached } from '../tools/installing.ts';
import { testUnless } from '../tools/platform.ts';
import { CHANGE, callsOf, recordingLogger, send, withListener } from './fixtures.ts';
import {
  type Context,
  type FastifyReply,
  type FastifyRequest,
  loadExpress,
  loadFastify,
  loadHono,
} from './packages.ts';

const PATH = '/admin/queues';
/** More than Express parses by default, and enough for a compressed response. */
const LARGE = 'é"'.repeat(150_000);
const ROLE_OF_USER: Readonly<Record<string, Role>> = { ada: 'operate', bob: 'view' };
const testWithFrameworks = testUnless(await installCached('frameworks'));
const { open } = await shareCluster();

type Fetch = (query: string, init: RequestInit) => Response | Promise<Response>;

const over =
  (origin: string): Fetch =>
  (query, init) =>
    fetch(origin + PATH + query, init);

/** The application must take the user from the header `user`, and give it the role in ROLE_OF_USER. */
async function assertMounted(queue: Queue<string>, request: Fetch): Promise<void> {
  const id = await queue.send('a');
  const read = (query: string, user = 'bob') =>
    request(query, { headers: { user, 'accept-encoding': 'gzip' } });
  const change = (user: string) =>
    request('?call=sendAgain', {
      method: 'POST',
      headers: { ...CHANGE, user },
      body: JSON.stringify({ queue: queue.name, id, state: 'waiting', json: JSON.stringify(LARGE) }),
    });
  const page = await read('');
  assert.match(await page.text(), /^<!doctype html>/);
  assert.match(page.headers.get('content-security-policy') ?? '', /^default-src 'none'/);
  const { role, queues } = (await (await read('?call=overview')).json()) as Overview;
  assert.equal([role, queues[0].counts?.waiting], ['view', 1]);
  for (const query of ['', '?call=overview']) assert.is((await read(query, 'eve')).status, 403);
  for (const user of ['bob', 'eve']) assert.is((await change(user)).status, 403);

  const copy = (await (await change('ada')).json()) as string;
  assert.ok((await queue.get(copy))?.value === LARGE);
  assert.is((await queue.stats()).waiting, 2);
  const given = encodeURIComponent(JSON.stringify({ queue: queue.name, id: copy }));
  assert.is(((await (await read(`?call=job&with=${given}`)).json()) as ShownJob).id, copy);
}

test('node:http', () => {
  const queue = open();
  const role = ({ headers }: IncomingMessage) => ROLE_OF_USER[String(headers.user)];
  return withListener(createConsole(queue, { role }), (origin) => assertMounted(queue, over(origin)));
});

const everything = { type: '*/*', limit: '5mb' };
for (const [name, parsers, options] of [
  ['without a parser', []],
  ['with the usual parsers', ['json', 'urlencoded']],
  ['with a parser of JSON for all types', ['json'], everything],
  ['with a parser of text', ['text'], everything],
  ['with a parser of bytes', ['raw'], everything],
] as const)
  testWithFrameworks(`Express ${name}`, () => {
    const queue = open();
    const express = loadExpress();
    const app = express();
    for (const parser of parsers) app.use(express[parser](options));
    app.use(PATH, createConsole(queue, { role: async (request) => ROLE_OF_USER[request.get('user') ?? ''] }));
    return withListener(app, (origin) => assertMounted(queue, over(origin)));
  });

for (const hasParser of [true, false])
  testWithFrameworks(`Fastify ${hasParser ? 'with' : 'without'} its parser, and with its hooks`, async () => {
    const queue = open();
    const app = loadFastify()({ forceCloseConnections: true });
    if (!hasParser)
      app.addContentTypeParser(
        'text/plain',
        (_request: FastifyRequest, _body: unknown, done: (error: null) => void) => done(null),
      );
    app.addHook(
      'onSend',
      async (_request: FastifyRequest, reply: FastifyReply) =>
        void reply.header('set-cookie', 'session=renewed'),
    );
    const role = ({ headers }: FastifyRequest) => ROLE_OF_USER[String(headers.user)];
    app.all(PATH, createConsole(queue, { role }));
    app.all('/default', createConsole([queue]));
    const origin = await app.listen({ host: '127.0.0.1', port: 0 });
    try {
      await assertMounted(queue, over(origin));
      const { headers, body } = await send(`${origin}/default?call=overview`);
      assert.equal([headers['set-cookie'], JSON.parse(body).role], [['session=renewed'], 'view']);
    } finally {
      await app.close();
    }
  });

for (const readsBody of [false, true])
  testWithFrameworks(`Hono, with a login that ${readsBody ? 'reads' : 'does not read'} the body`, () => {
    type Env = { Variables: { role: Role | undefined } };
    const queue = open();
    const Hono = loadHono();
    const app = new Hono<Env>().use(async (context: Context<Env>, next: () => Promise<void>) => {
      if (readsBody) await context.req.text();
      context.set('role', ROLE_OF_USER[context.req.header('user') ?? '']);
      await next();
    });
    app.all(PATH, createConsole(queue, { role: (context: Context<Env>) => context.get('role') }).fetch);
    return assertMounted(queue, (query, init) => app.request(PATH + query, init));
  });

test('a route that takes a Request, and must not return a compressed body, as in Next.js', () => {
  const queue = open();
  const { fetch } = createConsole(queue, { role: (request) => ROLE_OF_USER[request.headers.get('user')] });
  return assertMounted(queue, (query, init) => fetch(new Request(`http://localhost${PATH}${query}`, init)));
});

test('whatever the function for roles throws goes to a warning, and not to the user', async () => {
  for (const thrown of [new Error('secret'), { status: 401 }]) {
    const warned = once(process, 'warning');
    const { fetch } = createConsole(open(), { role: () => Promise.reject(thrown) });
    const response = await fetch(new Request('http://localhost/'));
    assert.is(response.status, 500);
    assert.not.match(await response.text(), 'secret');
    await warned;
  }
});

test('a page that points its own name to the application gets nothing, and the error names the option', async () => {
  const handler = createConsole(open(), { allowedHosts: ['App.example'] });
  await withListener(handler, async (origin) => {
    for (const query of ['', '?call=overview'])
      for (const [host, expected] of Object.entries({
        'evil.example': 403,
        'app.example:81': 200,
        localhost: 200,
      })) {
        const { status, body } = await send(`${origin}/${query}`, { headers: { host } });
        const fetched = await handler.fetch(new Request(`http://${host}/${query}`));
        assert.equal([status, fetched.status], [expected, expected], host);
        if (expected === 403) assert.match(body, 'allowedHosts');
      }
  });
});

test('each change is logged with its user and without its value, also if it fails, and a read is not', async () => {
  const [jobs, logger] = [open(), recordingLogger()];
  const [queue, id] = [jobs.name, await jobs.send('a')];
  const call = callsOf(createConsole(jobs, { role: 'operate', user: async () => 'ada', logger }));
  await call('job', { queue, id });
  const copy = await call('sendAgain', { queue, id, state: 'waiting', json: '"secret"' });
  await call('sendAgain', { queue, id, state: 'waiting', json: 'secret' }).catch(() => undefined);
  const line = {
    event: 'console',
    user: 'ada',
    address: undefined,
    call: 'sendAgain',
    arguments: { queue, id, state: 'waiting' },
  };
  assert.equal(logger.lines, [
    { level: 'info', ...line, result: copy },
    { level: 'warn', ...line, code: 'INVALID_ARGUMENT' },
  ]);
});

test('a logger that throws does not make a change look failed', async () => {
  const jobs = open();
  const logger = { ...recordingLogger(), info: () => assert.unreachable('The disk is full.') };
  await jobs.ready();
  const warned = once(process, 'warning');
  await callsOf(createConsole(jobs, { role: 'operate', logger }))('pauseQueue', {
    queue: jobs.name,
    isPaused: true,
  });
  await warned;
});

test('the handler does not reject if the application has responded meanwhile', async () => {
  const handler = createConsole(open());
  let handled: Promise<void> | undefined;
  await withListener(
    (request, response) => {
      handled = handler(request, response);
      response.writeHead(503).end();
    },
    async (origin) => assert.is((await send(origin)).status, 503),
  );
  await handled;
});

test('what is not a source or a role is rejected at once', () => {
  const queue = open();
  for (const [source, options] of [
    [Promise.resolve(queue), {}],
    [undefined, {}],
    [[queue, queue], {}],
    [queue, { role: 'admin' }],
    [queue, { roles: 'view' }],
    [queue, { user: 'ada' }],
    [queue, { redact: ['password'] }],
    [queue, { logger: {} }],
    [queue, { allowedHosts: ['app.example:3000'] }],
  ] as never[][])
    assert.throws(
      () => createConsole(source, options),
      ({ code }: { code: string }) => code === 'INVALID_ARGUMENT',
    );
});

test.run();
