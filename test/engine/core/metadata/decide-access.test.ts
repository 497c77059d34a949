import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_ACLS, MAX_STORED_USERS } from '../../../../src/engine/common/limits.ts';
import type { Acl } from '../../../../src/engine/core/access/acl.ts';
import { alterUser } from '../../../../src/engine/core/metadata/decide-access.ts';
import { decodeRecords } from '../../../../src/engine/core/metadata/decode-records.ts';
import { type MetadataImage, recordsOf } from '../../../../src/engine/core/metadata/image.ts';
import { encodeRecords } from '../../../../src/engine/core/metadata/records.ts';
import { TestCluster } from './fixtures.ts';

const rule = (principal: string, fields: Partial<Acl> = {}): Acl => ({
  resourceType: 'topic',
  resourceName: 't',
  patternType: 'literal',
  principal,
  host: '*',
  operation: 'read',
  permission: 'allow',
  ...fields,
});

test('access rules are added once, and deleted by filters', () => {
  const cluster = new TestCluster(1);
  const acls = [rule('User:a'), rule('User:b'), rule('User:a')];
  cluster.run({ type: 'create-acls', acls });
  assert.equal(cluster.recordsOf({ type: 'create-acls', acls }), []);
  assert.equal(cluster.image.acls(), acls.slice(0, 2));
  const filters = [{ principal: 'User:a' }, { resourceName: 't' }, { resourceName: 'u' }];
  const { deleted } = cluster.run({ type: 'delete-acls', filters });
  assert.equal(
    deleted.map((each) => each.map(({ principal }) => principal)),
    [['User:a'], ['User:a', 'User:b'], []],
  );
  assert.equal(cluster.image.acls(), []);
});

test('a rule for a network is rejected, but one that is already stored loads and can be deleted', () => {
  const cluster = new TestCluster(1);
  const acl = rule('User:a', { host: '10.0.0.0/8', permission: 'deny' });
  cluster.rejects({ type: 'create-acls', acls: [acl] }, 'INVALID_ARGUMENT');
  cluster.commit(decodeRecords(encodeRecords([{ type: 'acl', ...acl }]), 'a test'));
  assert.equal(cluster.image.acls(), [acl]);
  cluster.run({ type: 'delete-acls', filters: [acl] });
  assert.equal(cluster.image.acls(), []);
});

test('with one wrong rule or filter nothing changes', () => {
  const cluster = new TestCluster(1);
  cluster.rejects({ type: 'create-acls', acls: [rule('User:a'), rule('a')] }, 'INVALID_ARGUMENT');
  cluster.rejects({ type: 'delete-acls', filters: [{}, { patternType: 'match' }] }, 'INVALID_ARGUMENT');
});

test('the number of ACLs is limited, and existing ones do not count again', () => {
  const cluster = new TestCluster(1);
  const acls = Array.from({ length: MAX_ACLS + 1 }, (_, n) => rule(`User:${n}`));
  cluster.run({ type: 'create-acls', acls: acls.slice(2) });
  cluster.rejects({ type: 'create-acls', acls: acls.slice(0, 2) }, 'INVALID_ARGUMENT');
  cluster.run({ type: 'create-acls', acls: acls.slice(1, 3) });
  assert.is(cluster.image.fields.acls.size, MAX_ACLS);
});

test('the number of stored users is limited, and existing ones can still change their passwords', () => {
  const set = [
    { mechanism: 'SCRAM-SHA-256', iterations: 4_096, salt: 'aa', storedKey: 'aa', serverKey: 'aa' } as const,
  ];
  const full = {
    fields: { users: { size: MAX_STORED_USERS } },
    user: (name: string) => (name === 'old' ? set : []),
  };
  const alter = (name: string) =>
    alterUser(full as unknown as MetadataImage, { type: 'alter-user', name, set, remove: [] });
  assert.is(alter('old').records.length, 1);
  assert.throws(
    () => alter('new'),
    ({ code }: { code: string }) => code === 'INVALID_ARGUMENT',
  );
});

test('nothing is written that voters could not read again', () => {
  const cluster = new TestCluster(1);
  const credential = {
    mechanism: 'SCRAM-SHA-256',
    iterations: 4_096,
    storedKey: 'aa',
    serverKey: 'aa',
  } as const;
  const alter = (name: string, salt: string) =>
    ({ type: 'alter-user', name, set: [{ ...credential, salt }], remove: [] }) as const;
  cluster.rejects(alter('a', ''), 'UNACCEPTABLE_CREDENTIAL');
  cluster.rejects(alter('a\n', 'aa'), 'UNACCEPTABLE_CREDENTIAL');
  cluster.run(alter('a', 'aa'));
  const records = recordsOf(cluster.image);
  assert.is(decodeRecords(encodeRecords(records), 'a test').length, records.length);
});

test.run();
