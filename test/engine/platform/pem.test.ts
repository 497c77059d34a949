import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { readPem } from '../../../src/engine/platform/pem.ts';

test('a key with other lines before it is no path, so that no error shows it', () => {
  const key = 'Bag Attributes\n    friendlyName: broker\n-----BEGIN PRIVATE KEY-----\nsecret\n';
  assert.is(readPem('tls.key', key), key);
});

test.run();
