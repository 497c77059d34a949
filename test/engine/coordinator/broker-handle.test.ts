import { EventEmitter, once } from 'node:events';
import { MessageChannel, type TransferListItem } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BrokerHandle, HeldMessages } from '../../../src/engine/coordinator/broker-handle.ts';
import type { BrokerThread } from '../../../src/engine/coordinator/environment.ts';
import { systemClock } from '../../../src/engine/platform/clock.ts';
import { Background } from '../../../src/engine/pool/background.ts';
import type { BrokerAddresses, BrokerThreadData } from '../../../src/engine/shared/control-messages.ts';
import { outcomeOf, rejection } from '../client/error-assertions.ts';

/** A thread that does nothing, and emits what the test says. */
class SilentThread extends EventEmitter implements BrokerThread {
  postMessage(_message?: unknown, _transfer?: readonly TransferListItem[]): void {}

  terminate(): Promise<unknown> {
    this.emit('exit', 1);
    return Promise.resolve();
  }
}

/** Records messages, and takes over their ports as a thread would. */
class ListeningThread extends SilentThread {
  readonly heard: unknown[] = [];
  readonly #channel = new MessageChannel();

  override postMessage(message: unknown, transfer: readonly TransferListItem[] = []): void {
    this.#channel.port1.postMessage(message, transfer);
    this.heard.push(message);
  }

  close(): void {
    this.#channel.port1.close();
  }
}

function handleOf(thread: BrokerThread): BrokerHandle {
  return new BrokerHandle(thread, { id: 3 } as BrokerThreadData, 1, {
    clock: systemClock,
    owner: { onStateChange: () => undefined, onFailure: () => undefined, onNotification: () => undefined },
    background: new Background(),
  });
}

test('a broker whose disk fails during the start is offline, not running', () => {
  const thread = new SilentThread();
  const handle = handleOf(thread);
  thread.emit('message', { type: 'disk-failed', code: 'ENOSPC', message: 'No room is left.' });
  handle.markReady();
  assert.is(handle.state, 'offline');
  assert.match(handle.error ?? '', /^No room is left\. /);
});

test('a broker with a working disk runs once it is ready', () => {
  const handle = handleOf(new SilentThread());
  handle.markReady();
  assert.is(handle.state, 'running');
});

test('fencing a broker rejects its open requests, except those without a time limit', async () => {
  const thread = new SilentThread();
  const handle = handleOf(thread);
  handle.markReady();
  const limited = outcomeOf(handle.request({ type: 'metadata', offset: 1 }));
  const unlimited = handle.request({ type: 'scrub', partition: 0 }, Number.POSITIVE_INFINITY);
  handle.fence('Broker 3 has sent no heartbeat.');
  assert.ok(rejection('BROKER_FAILED')(await limited));
  // The response to the first request arrives late, and is ignored.
  thread.emit('message', { sequence: 1, value: 'late' });
  thread.emit('message', { sequence: 2, value: 'healed' });
  assert.is(await unlimited, 'healed');
});

test('a broker that is fenced because it is isolated still responds to clients and administrators', async () => {
  const thread = new SilentThread();
  const handle = handleOf(thread);
  handle.markReady();
  handle.messages.hold();
  const held = outcomeOf(handle.request({ type: 'admit', partition: 0, epoch: 0, follower: 2 }));
  const inspected = handle.request({ type: 'inspect', partition: 0, offset: 0, maxBytes: 1 });
  handle.fence('Broker 3 is isolated.');
  assert.ok(rejection('BROKER_FAILED', /isolated/)(await held));
  thread.emit('message', { sequence: 2, value: 'bytes' });
  assert.is(await inspected, 'bytes');
});

test('a broker that is closing gets no more requests, and they fail when its thread has ended', async () => {
  const thread = new ListeningThread();
  const handle = handleOf(thread);
  handle.markReady();
  const closed = handle.close();
  let hasFailed = false;
  const late = outcomeOf(handle.request({ type: 'peer-left', broker: 4 }, Number.POSITIVE_INFINITY));
  void late.then(() => {
    hasFailed = true;
  });
  await new Promise(setImmediate);
  assert.is(hasFailed, false);
  thread.emit('exit', 0);
  await closed;
  assert.ok(rejection('BROKER_FAILED')(await late));
  assert.equal(thread.heard, [{ sequence: 1, request: { type: 'close' } }]);
  thread.close();
});

test('a port whose other end has closed does not hold up the other messages to a reconnected broker', async () => {
  const thread = new ListeningThread();
  const handle = handleOf(thread);
  handle.markReady();
  handle.messages.hold();
  const { port1: port, port2: newcomers } = new MessageChannel();
  const addresses = { id: 4 } as BrokerAddresses;
  const welcomed = handle.request({ type: 'peer-joined', addresses, port }, Number.POSITIVE_INFINITY);
  const parted = handle.request({ type: 'peer-left', broker: 4 }, Number.POSITIVE_INFINITY);
  port.ref();
  newcomers.close();
  await once(port, 'close');
  handle.messages.release();
  thread.emit('message', { sequence: 1, value: 'seen' });
  thread.emit('message', { sequence: 2, value: 'forgotten' });
  assert.is(await welcomed, 'seen');
  assert.is(await parted, 'forgotten');
  assert.equal(thread.heard, [
    { sequence: 1, request: { type: 'peer-joined', addresses, port: undefined } },
    { sequence: 2, request: { type: 'peer-left', broker: 4 } },
  ]);
  thread.close();
});

test('held messages are delivered in their order, and dropped ones never', () => {
  const messages = new HeldMessages();
  const heard: number[] = [];
  const send = (n: number): void => messages.send(() => heard.push(n));
  send(1);
  messages.hold();
  send(2);
  messages.hold();
  send(3);
  assert.equal(heard, [1]);
  messages.release();
  send(4);
  assert.equal(heard, [1, 2, 3, 4]);
  messages.hold();
  send(5);
  messages.drop();
  send(6);
  messages.release();
  assert.equal(heard, [1, 2, 3, 4, 6]);
});

test.run();
