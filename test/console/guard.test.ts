import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { rejectionOf } from '../../src/console/guard.ts';

const OWN = '127.0.0.1';
const HOST = { host: '127.0.0.1:8080' };

function isAllowed(method: string, headers: Record<string, string>, ownHost = OWN, path = '/'): boolean {
  return rejectionOf({ method, path, headers: { ...HOST, ...headers } }, ownHost) === undefined;
}

test('addresses and the names that the cluster was told pass as hosts, names that others can claim do not', () => {
  for (const host of [
    '127.0.0.1:8080',
    '[::1]:8080',
    '10.1.2.3',
    'localhost:8080',
    'LOCALHOST',
    'page.localhost',
    'host.docker.internal:8080',
  ])
    assert.ok(isAllowed('GET', { host }), host);
  for (const host of [
    'nas:8080',
    'nas.local:8080',
    'nas.home.arpa',
    'evil.example:8080',
    '127.0.0.1.evil.example',
    'localhost.evil.example',
    'evil.local.example',
    'x.localhost.example#.localhost',
    'evil.example?.localhost',
    'evil.example\\.localhost',
    'evil.example@page.localhost',
    '',
  ])
    assert.not.ok(isAllowed('GET', { host }), host);
  const named = { method: 'GET', path: '/', headers: { host: 'tidemark.example:8080' } };
  assert.is(rejectionOf(named, 'Tidemark.example'), undefined);
  assert.is(rejectionOf(named, '0.0.0.0', ['tidemark.example']), undefined);
});

test('monitoring reads a server for other machines by any name', () => {
  const host = { host: 'db1.example:8080' };
  for (const path of ['/metrics', '/health/live', '/health/ready']) {
    assert.ok(isAllowed('GET', host, '0.0.0.0', path), path);
    assert.ok(isAllowed('HEAD', host, '10.1.2.3', path), path);
    assert.not.ok(isAllowed('GET', { ...host, origin: 'http://evil.example' }, '0.0.0.0', path));
    for (const own of ['127.0.0.1', '::1', 'localhost'])
      assert.not.ok(isAllowed('GET', host, own, path), own);
  }
  assert.not.ok(isAllowed('GET', host, '0.0.0.0', '/health/other'));
  assert.not.ok(isAllowed('GET', host, '0.0.0.0', '/'));
});

test('a request without a host passes, because no browser sends it', () => {
  assert.is(rejectionOf({ method: 'GET', path: '/', headers: {} }, OWN), undefined);
  assert.ok(rejectionOf({ method: 'GET', path: '/', headers: { origin: 'http://evil.example' } }, OWN));
  assert.ok(rejectionOf({ method: 'GET', path: '/', headers: { origin: 'null' } }, OWN));
  assert.ok(rejectionOf({ method: 'POST', path: '/', headers: {} }, OWN));
});

test('pages of other origins are rejected, also those of another port of this machine', () => {
  assert.ok(isAllowed('GET', { origin: 'http://127.0.0.1:8080' }));
  for (const origin of ['http://evil.example', 'http://127.0.0.1:3000', 'http://localhost:8080', 'null'])
    assert.not.ok(isAllowed('GET', { origin }), origin);
});

test('other sites may only link here', () => {
  const link = { 'sec-fetch-mode': 'navigate', 'sec-fetch-dest': 'document' };
  for (const site of ['cross-site', 'same-site']) {
    assert.ok(isAllowed('GET', { 'sec-fetch-site': site, ...link }));
    assert.not.ok(
      isAllowed('GET', { 'sec-fetch-site': site, 'sec-fetch-mode': 'no-cors', 'sec-fetch-dest': 'script' }),
    );
    assert.not.ok(
      isAllowed('GET', { 'sec-fetch-site': site, 'sec-fetch-mode': 'navigate', 'sec-fetch-dest': 'iframe' }),
    );
    assert.not.ok(isAllowed('POST', { 'sec-fetch-site': site, ...link, 'x-tidemark': '1' }));
  }
  assert.ok(isAllowed('GET', { 'sec-fetch-site': 'same-origin' }));
});

test('a change needs the header that forms and links cannot send', () => {
  assert.not.ok(isAllowed('POST', {}));
  assert.ok(isAllowed('POST', { 'x-tidemark': 'page' }));
});

test.run();
