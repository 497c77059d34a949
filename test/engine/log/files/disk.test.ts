import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { DiskError, diskErrorHint, offlineBrokerHint } from '../../../../src/engine/log/files/disk.ts';

test('a DiskError names the operation, the path and the code', () => {
  const rejected = new DiskError('open', '/data/voter-id', 'EACCES');
  assert.equal([rejected.code, rejected.path], ['EACCES', '/data/voter-id']);
  assert.match(rejected.message, /^open \/data\/voter-id: EACCES, \w+/);
  assert.is(new DiskError('open', 'a', 'EOTHER').message, 'open a: EOTHER');
});

test('the remedy depends on the code', () => {
  const codes = ['EACCES', 'EROFS', 'ENOSPC', 'EMFILE', 'EIO'];
  assert.is(new Set(codes.map((code) => diskErrorHint({ code }))).size, codes.length);
  assert.is(diskErrorHint({ code: 'EPERM' }), diskErrorHint({ code: 'EACCES' }));
  for (const code of ['ENOSPC', 'EIO']) {
    assert.ok(offlineBrokerHint({ code }).startsWith(diskErrorHint({ code })));
    assert.is(offlineBrokerHint({ code }).includes('by itself'), code !== 'EIO');
  }
  assert.match(offlineBrokerHint({ code: 'ENOSPC' }), /16 MiB/);
});

test.run();
