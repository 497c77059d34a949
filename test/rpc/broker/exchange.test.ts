// What a handler throws, at any moment between a request and its response.

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { errorNumber } from '../../../src/engine/common/errors.ts';
import { InFlight } from '../../../src/engine/common/in-flight.ts';
import { describeGroups, heartbeat, joinGroup } from '../../../src/groups/protocol/groups.ts';
import { handler } from '../../../src/rpc/broker/context.ts';
import { type Services, serveRequest } from '../../../src/rpc/broker/requests.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';

/** Serves a request whose handler does nothing, so that the test can respond or fail in its place. */
function open(api: Api) {
  const events: unknown[] = [];
  const version = api.maxVersion;
  let exchange!: { respond(response: object): void; onError(error: unknown): void };
  const served = handler(api, ({ onError }, _request, respond) => {
    exchange = { respond, onError };
  });
  const broker = {
    metrics: { requests: { startTimer: () => () => undefined } },
    handleRequestError: (name: string, error: Error) => events.push(`${name}: ${error.message}`),
  };
  const services = { handlers: new Map([[api.key, served]]), broker } as unknown as Services;
  const client = {
    clientHost: '',
    waits: new InFlight<() => void>(),
    end: () => events.push('disconnected'),
  };
  serveRequest(api.encodeRequest({}, version), services, client, (pieces) => {
    const { errorCode } = api.decodeResponse(Buffer.concat(pieces), version);
    events.push({ errorCode });
  });
  return { exchange, events };
}

const error = { errorCode: errorNumber('UNKNOWN_SERVER_ERROR') };
const tooLong = 'x'.repeat(40_000);

test('a handler that throws costs its request: the client gets an error, and the user a warning', () => {
  const { exchange, events } = open(heartbeat);
  exchange.onError(new Error('a fault'));
  exchange.respond({ errorCode: 0 });
  assert.equal(events, ['Heartbeat: a fault', error]);
});

test('a response that cannot be encoded becomes an error, too', () => {
  const { exchange, events } = open(joinGroup);
  exchange.respond({ memberId: tooLong });
  assert.is(events.length, 2);
  assert.equal(events[1], error);
});

test('where the response has no field for an error, the connection ends', () => {
  const { exchange, events } = open(describeGroups);
  exchange.respond({ groups: [{ groupId: tooLong }] } as object);
  assert.is(events.length, 2);
  assert.is(events[1], 'disconnected');
});

test('what a handler throws after its response changes nothing for the client', () => {
  const { exchange, events } = open(heartbeat);
  exchange.respond({ errorCode: 0 });
  exchange.onError(new Error('late'));
  assert.equal(events, [{ errorCode: 0 }, 'Heartbeat: late']);
});

test.run();
