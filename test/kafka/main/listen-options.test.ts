import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { checkHttp } from '../../../src/cluster/http-options.ts';
import type { TidemarkError } from '../../../src/engine/common/errors.ts';
import { checkListen, type ListenOptions } from '../../../src/kafka/main/listen-options.ts';

test('without the option nothing listens, and true stands for the defaults', () => {
  assert.is(checkListen(undefined), undefined);
  assert.is(checkListen(false), undefined);
  const defaults = { host: '127.0.0.1', port: 9092, advertisedHost: '127.0.0.1', advertisedPort: undefined };
  const open = { users: undefined, tls: undefined };
  assert.equal(checkListen(true), { ...defaults, ...open });
  assert.equal(checkListen({}), { ...defaults, ...open });
});

test('clients are told the host and port that are advertised', () => {
  const told = (advertise: string) => {
    const settings = checkListen({ host: '0.0.0.0', port: 1, advertise });
    return [settings?.advertisedHost, settings?.advertisedPort];
  };
  assert.equal(told('kafka.example'), ['kafka.example', undefined]);
  assert.equal(told('kafka.example:19092'), ['kafka.example', 19092]);
  assert.equal(told('[::1]:19092'), ['::1', 19092]);
  assert.equal(told('[::1]'), ['::1', undefined]);
});

test('what cannot be an address is rejected', () => {
  const wrong: readonly unknown[] = [
    9092,
    'localhost',
    { ports: 9092 },
    { port: 65_536 },
    { port: -1 },
    { host: '' },
    ...['', 'a b', 'http://kafka', 'kafka:0', 'kafka:65536', 'a:1:2', 5].map((advertise) => ({ advertise })),
  ];
  for (const listen of wrong) {
    let code: unknown;
    try {
      checkListen(listen);
    } catch (error) {
      code = (error as TidemarkError).code;
    }
    assert.is(code, 'INVALID_ARGUMENT', JSON.stringify(listen));
  }
});

test('a port alone is rejected with what to write instead', () => {
  assert.throws(() => checkListen(9092), /\{ port: 9092 \}/);
  assert.throws(() => checkHttp(8080), /\{ port: 8080 \}/);
});

test('allowed hosts are a list of names', () => {
  for (const allowedHosts of ['app', ['app:8080'], [''], [7], ['.example.com'], ['*.example.com'], ['a..b']])
    assert.throws(
      () => checkHttp({ allowedHosts }),
      ({ code }: TidemarkError) => code === 'INVALID_ARGUMENT',
    );
  const allowedHosts = ['app', 'my_app-1.example.com', 'example.com.'];
  assert.equal(checkHttp({ allowedHosts })?.allowedHosts, allowedHosts);
});

test('a listener that lets everybody in from elsewhere causes a warning', async () => {
  const warnings: Error[] = [];
  const keep = (warning: Error): unknown => warnings.push(warning);
  process.on('warning', keep);
  const warned = async (options: ListenOptions): Promise<boolean> => {
    warnings.length = 0;
    checkListen({ advertise: 'kafka.example', ...options });
    await new Promise(setImmediate);
    return warnings.length > 0;
  };
  assert.is(await warned({ host: '0.0.0.0' }), true);
  assert.is(await warned({ host: '0.0.0.0', tls: true }), true);
  assert.is(await warned({ host: '0.0.0.0', users: {} }), false);
  assert.is(await warned({ host: '0.0.0.0', tls: { cert: 'a', key: 'b', clientCa: 'c' } }), false);
  assert.is(await warned({ host: '127.0.0.2' }), false);
  process.off('warning', keep);
});

test('listening for other machines without saying how they reach the brokers causes a warning', async () => {
  const warnings: Error[] = [];
  const keep = (warning: Error): unknown => warnings.push(warning);
  process.on('warning', keep);
  const warned = async (options: ListenOptions): Promise<boolean> => {
    warnings.length = 0;
    checkListen(options);
    await new Promise(setImmediate);
    return warnings.some(({ message }) => message.includes('listen.advertise'));
  };
  assert.is(await warned({ host: '0.0.0.0' }), true);
  assert.is(await warned({ host: '::' }), true);
  assert.is(await warned({ host: '0.0.0.0', advertise: 'kafka.example', users: {} }), false);
  assert.is(await warned({ host: '127.0.0.1' }), false);
  process.off('warning', keep);
});

test.run();
