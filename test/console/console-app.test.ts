// What the console refuses, whatever its page offers.
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Role } from '../../src/cluster/http-roles.ts';
import { ConsoleApp } from '../../src/console/console-app.ts';
import { createConsole } from '../../src/console/index.ts';
import { fromNode, toNode } from '../../src/console/transport.ts';
import { shareCluster } from '../queue/api-fixtures.ts';
import { CHANGE, type Sent, send, withListener } from './fixtures.ts';

const { cluster, open } = await shareCluster();

/** The calls that a viewer may make. A call that changes something must never be added here. */
const READS =
  'brokers causes group groups history job jobs partitions queue record records schedules topic topics traffic'.split(
    ' ',
  );

/** Serves all calls there are, but only records which of them would have run. */
async function withAllCalls(
  role: Role,
  use: (origin: string, roles: ReadonlyMap<string, Role>, ran: string[]) => Promise<void>,
): Promise<void> {
  const app = new ConsoleApp(cluster, { faults: true });
  const ran: string[] = [];
  for (const [name, handler] of app.handlers) handler.run = async () => ran.push(name);
  const roles = new Map(Array.from(app.handlers, ([name, handler]) => [name, handler.role]));
  await withListener(
    async (request, response) => toNode(response, await app.handle(fromNode(request), role)),
    (origin) => use(origin, roles, ran),
  ).finally(() => app.close());
}

for (const [role, allowed] of [
  ['view', ['view']],
  ['operate', ['view', 'operate']],
  ['administer', ['view', 'operate', 'administer']],
] as [Role, Role[]][])
  test(`the role '${role}' can make only its own calls, and changes only with POST`, () =>
    withAllCalls(role, async (origin, roles, ran) => {
      assert.equal(new Set(roles.values()).size, 3);
      const headers = { ...CHANGE, 'x-http-method-override': 'POST' };
      for (const [name, needed] of roles)
        for (const method of ['GET', 'HEAD', 'POST', 'PUT', 'OPTIONS']) {
          const url = `${origin}/?call=${name}&role=administer`;
          const { status } = await send(url, { method, headers, body: '{"role":"administer"}' });
          const isOdd = method === 'PUT' || method === 'OPTIONS';
          const fits = method === 'POST' || needed === 'view';
          const expected = isOdd ? 405 : !allowed.includes(needed) ? 403 : fits ? 200 : 405;
          assert.equal(
            [status, ran.splice(0)],
            [expected, expected === 200 ? [name] : []],
            `${method} ${name}`,
          );
        }
    }));

test('only calls that are known to change nothing are open to viewers', () =>
  withAllCalls('view', async (_origin, roles) => {
    assert.equal([...roles.keys()].filter((name) => roles.get(name) === 'view').sort(), READS);
  }));

test('the name of a call is not looked up in a prototype, and only the first one counts', () =>
  withAllCalls('view', async (origin, _roles, ran) => {
    const post = { method: 'POST', headers: CHANGE, body: '{}' };
    for (const name of ['constructor', '__proto__', 'toString', 'get', '', 'PAUSEQUEUE', 'pauseQueue%00'])
      for (const sent of [{}, post])
        assert.is((await send(`${origin}/?call=${name}`, sent)).status, 404, name);
    await send(`${origin}/?call=jobs&call=pauseQueue`, post);
    assert.equal(ran, ['jobs']);
  }));

test('anything but a role from the function for roles refuses the request', async () => {
  for (const granted of [true, 'admin', 'constructor', ['view'], null, 2]) {
    const { fetch } = createConsole(open(), { role: () => granted as never });
    assert.is((await fetch(new Request('http://localhost/?call=overview'))).status, 403, String(granted));
  }
});

test('another site gets nothing, even behind a proxy and where the application allows CORS for all', () =>
  withAllCalls('administer', async (origin, _roles, ran) => {
    // Such an application answers the preflight itself, so the foreign page can send any header that it may set.
    const chosen = { ...CHANGE, 'x-forwarded-host': 'evil.example', forwarded: 'host=evil.example' };
    const statusesWith = async (headers: Sent['headers']) => [
      (await send(`${origin}/?call=jobs`, { headers })).status,
      (await send(`${origin}/?call=pauseQueue`, { method: 'POST', headers, body: '{}' })).status,
    ];
    for (const host of ['app.example', 'upstream:3000'])
      for (const fromBrowser of [
        // Over plain HTTP, browsers send no Sec-Fetch-Site.
        { origin: 'http://evil.example' },
        { origin: 'http://app.example:81' },
        { origin: 'null' },
        { origin: 'https://evil.example', 'sec-fetch-site': 'cross-site' },
        { origin: 'https://blog.app.example', 'sec-fetch-site': 'same-site' },
        { origin: 'http://app.example', 'sec-fetch-site': 'cross-site' },
      ] as Sent['headers'][])
        assert.equal(
          await statusesWith({ host, ...chosen, ...fromBrowser }),
          [403, 403],
          JSON.stringify(fromBrowser),
        );
    assert.equal(ran, []);

    for (const own of [
      { host: 'app.example', origin: 'http://app.example' },
      { host: 'upstream:3000', origin: 'https://app.example', 'sec-fetch-site': 'same-origin' },
    ] as Sent['headers'][])
      assert.equal(await statusesWith({ ...own, ...CHANGE }), [200, 200]);
  }));

test('arguments that are too large or malformed get a code, and reach no call', () =>
  withAllCalls('administer', async (origin, _roles, ran) => {
    const outcome = async (query: string, sent?: Sent) => {
      const { status, body } = await send(`${origin}/?${query}`, sent);
      return [status, JSON.parse(body).code];
    };
    const post = (body: string) => outcome('call=pauseQueue', { method: 'POST', headers: CHANGE, body });
    assert.equal(await post(JSON.stringify({ queue: 'q'.repeat(20 << 20) })), [413, 'MESSAGE_TOO_LARGE']);
    for (const body of ['', '{', 'null', '[]', '"q"', 'queue=q', '\0']) {
      assert.equal(await post(body), [400, 'INVALID_ARGUMENT'], body);
      assert.equal(
        await outcome(`call=jobs&with=${encodeURIComponent(body)}`),
        [400, 'INVALID_ARGUMENT'],
        body,
      );
    }
    assert.equal(ran, []);
  }));

test('a viewer cannot create a topic or a queue by naming it', async () => {
  const handler = createConsole(cluster);
  const given = encodeURIComponent(
    JSON.stringify({ queue: 'unknown', topic: 'unknown', id: 'a', filter: {} }),
  );
  for (const name of READS) await handler.fetch(new Request(`http://localhost/?call=${name}&with=${given}`));
  await handler.close();
  assert.not((await cluster.admin.listTopics()).includes('unknown'));
});

test.run();
