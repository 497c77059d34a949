// What a handler throws, at any moment between a request and its answer.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { errorNumber } from '../../../src/engine/common/errors.ts';
import { describeGroups, heartbeat, joinGroup } from '../../../src/groups/protocol/groups.ts';
import { Exchange } from '../../../src/rpc/broker/exchange.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import { Writer } from '../../../src/rpc/protocol/schema/writer.ts';

function open(api: Api): { exchange: Exchange<unknown>; events: unknown[] } {
  const events: unknown[] = [];
  const exchange = new Exchange<unknown>(api, api.maxVersion, {
    encode: (response, version) => {
      api.response.write(new Writer(), response, version);
      return response;
    },
    respond: (response) => events.push(response),
    disconnect: () => events.push('disconnected'),
    failed: (name, error) => events.push(`${name}: ${(error as Error).message}`),
  });
  return { exchange, events };
}

const error = { errorCode: errorNumber('UNKNOWN_SERVER_ERROR') };
const tooLong = 'x'.repeat(40_000);

test('a handler that throws costs its request: the client gets an error, and the user a warning', () => {
  const { exchange, events } = open(heartbeat);
  exchange.failed(new Error('a fault'));
  exchange.answer({ errorCode: 0 });
  assert.equal(events, ['Heartbeat: a fault', error]);
});

test('an answer that cannot be encoded becomes an error, too', () => {
  const { exchange, events } = open(joinGroup);
  exchange.answer({ memberId: tooLong });
  assert.is(events.length, 2);
  assert.equal(events[1], error);
});

test('where the response has no room for an error, the connection ends', () => {
  const { exchange, events } = open(describeGroups);
  exchange.answer({ groups: [{ groupId: tooLong }] } as object);
  assert.is(events.length, 2);
  assert.is(events[1], 'disconnected');
});

test('what a handler throws after its answer changes nothing for the client', () => {
  const { exchange, events } = open(heartbeat);
  exchange.answer({ errorCode: 0 });
  exchange.failed(new Error('late'));
  assert.equal(events, [{ errorCode: 0 }, 'Heartbeat: late']);
});

test.run();
