import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  requestHeader,
  requestHeaderVersion,
  responseHeaderVersion,
} from '../../../src/rpc/protocol/schema/message.ts';
import { Reader } from '../../../src/rpc/protocol/schema/reader.ts';
import { apis, type Kafkajs, readVectors } from './wire-fixtures.ts';

test('the headers of each version are those that the Java client uses', () => {
  const versions = readVectors<Record<string, Record<string, [number, number]>>>('header-versions.json');
  for (const api of apis) {
    for (const [version, expected] of Object.entries(versions[api.key])) {
      const headers = [
        requestHeaderVersion(api, Number(version)),
        responseHeaderVersion(api, Number(version)),
      ];
      assert.equal(headers, expected, `${api.name} version ${version}`);
    }
  }
});

test('the request headers of kafkajs are read', () => {
  const { requests } = readVectors<Kafkajs>('kafkajs-2.2.4.json');
  for (const { message, version, header } of requests) {
    const api = apis.find(({ name }) => `${name}Request` === message);
    assert.ok(api);
    const reader = Reader.of(Buffer.from(header, 'base64'));
    assert.equal(requestHeader.read(reader, requestHeaderVersion(api, version)), {
      requestApiKey: api.key,
      requestApiVersion: version,
      correlationId: 1234,
      clientId: 'billing-service',
    });
    assert.is(reader.remaining, 0);
  }
});

test.run();
