// Permissions that change during a request, and a request that names very much, of which its client may use a
// half. The broker serves no other client meanwhile.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { MetadataCache } from '../../../../src/engine/broker/api/log-services.ts';
import { errorNumber } from '../../../../src/engine/common/errors.ts';
import { Authorizer } from '../../../../src/engine/core/access/authorizer.ts';
import { remoteHandlers } from '../../../../src/kafka/broker/api/remote-handlers.ts';
import { authorize, requiredPermissions } from '../../../../src/kafka/broker/api/required-permissions.ts';
import { fetch } from '../../../../src/kafka/protocol/records.ts';
import { pollJobs } from '../../../../src/queue/protocol/requests.ts';
import { handler } from '../../../../src/rpc/broker/context.ts';
import { Permissions } from '../../../../src/rpc/broker/permissions.ts';
import { MAX_STRING_BYTES } from '../../../../src/rpc/protocol/schema/reader.ts';
import type { Fields } from '../../../../src/rpc/protocol/schema/types.ts';
import { Writer } from '../../../../src/rpc/protocol/schema/writer.ts';
import { apis, versionsOf } from '../../../rpc/protocol/wire-fixtures.ts';

const LONGEST = 'x'.repeat(MAX_STRING_BYTES);

test('the work for rejections does not grow with the square of what a request names', () => {
  const acl = {
    resourceType: 'topic',
    resourceName: 'mine',
    patternType: 'prefixed',
    principal: 'User:alice',
    host: '*',
    operation: 'all',
    permission: 'allow',
  } as const;
  const authorizer = new Authorizer([acl], { superUsers: [], isOpenWithoutRules: false });
  const permissions = new Permissions({ authorizer }, 'User:alice', '/h');
  const cluster = { topics: new Map(), config: {} } as unknown as MetadataCache;
  let reads = 0;
  /** Counts the reads of a list, and of all lists that filter() and map() make of it. */
  class CountedList extends Array {
    constructor(length: number) {
      super(length);
      // biome-ignore lint/correctness/noConstructorReturn: Only a proxy sees what includes() reads.
      return new Proxy(this, {
        get(list, key) {
          reads++;
          return Reflect.get(list, key);
        },
      });
    }
  }
  const topics = CountedList.from({ length: 1_000 }, (_, n) => ({
    name: `${n % 2 === 0 ? 'mine' : 'other'}-${n}`,
    partitions: [],
  }));
  for (const api of ['ListOffsets', 'Metadata']) {
    reads = 0;
    const { request, isRestricted } = authorize(api, 1, { topics }, { permissions, cluster });
    assert.is((request.topics as unknown[]).length, topics.length / 2);
    assert.ok(isRestricted);
    assert.ok(reads < 10 * topics.length, `${api}: ${reads} reads`);
  }
});

/** A request in which every string is as long as the protocol allows. */
function longest(fields: Fields): Record<string, unknown> {
  return Object.fromEntries(
    Object.entries(fields).map(([name, { type, fields: inner, default: initial }]) => {
      if (inner !== undefined) return [name, type.startsWith('[]') ? [longest(inner)] : longest(inner)];
      const value = { string: LONGEST, '[]string': [LONGEST], '[]int32': [0] }[type];
      return [name, value ?? initial];
    }),
  );
}

test('each rejection fits its response, however long the name is that it rejects', () => {
  const authorizer = new Authorizer([], { superUsers: [], isOpenWithoutRules: false });
  const permissions = new Permissions({ authorizer }, 'User:alice', '/h');
  const cluster = {
    topics: new Map(),
    config: {},
    topicById: () => undefined,
  } as unknown as MetadataCache;
  let rejected = 0;
  for (const api of apis) {
    if (requiredPermissions[api.name] === undefined) continue;
    for (const version of versionsOf(api.response)) {
      const { response } = authorize(api.name, version, longest(api.request.fields), {
        permissions,
        cluster,
      });
      if (response === undefined) continue;
      api.response.write(new Writer(), response, version);
      rejected++;
    }
  }
  assert.ok(rejected > 100, `${rejected}`);
});

test('a client that loses its permission while its request waits gets no records', () => {
  const codes = [fetch, pollJobs].map((api) => {
    const cluster = { authorizer: { isOpen: true, allows: (..._: string[]) => true } };
    // Its own key keeps the real handler from replacing this one.
    const waiting = handler({ ...api, key: -1 } as never, (_context, _request, respond) => {
      cluster.authorizer = { isOpen: false, allows: (...asked) => asked.includes('other') };
      respond({});
    });
    const served = remoteHandlers({ handlers: new Map([[-1, waiting]]) } as never, {} as never).get(-1);
    const context = { cluster, client: { clientHost: '' }, version: 12 };
    let code: unknown;
    served?.handle(
      context as never,
      { topic: 't', topics: ['t', 'other'].map((topic) => ({ topic, partitions: [] })) },
      (response) => {
        code = ((response.responses as (typeof response)[] | undefined)?.[0] ?? response).errorCode;
      },
    );
    return code;
  });
  assert.equal(codes, Array(2).fill(errorNumber('TOPIC_AUTHORIZATION_FAILED')));
});

test.run();
