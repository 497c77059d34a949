import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { HeldMessages } from '../../../src/engine/coordinator/held-messages.ts';

test('held messages are delivered in their order, and dropped ones never', () => {
  const messages = new HeldMessages();
  const heard: number[] = [];
  const send = (n: number): void => messages.pass(() => heard.push(n));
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
