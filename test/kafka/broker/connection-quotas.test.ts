import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ConnectionQuotas } from '../../../src/kafka/broker/connection-quotas.ts';

const MAX = 4;
const UNLIMITED = Number.POSITIVE_INFINITY;

/** A port with room for four sockets, and the addresses that had to make room. */
function open() {
  const ended: string[] = [];
  const guests = new ConnectionQuotas(MAX, (address) => ended.push(address));
  let port = 0;
  const come = (address: string, usedAtMs = 0, maxPerAddress = UNLIMITED, remotePort = ++port) => {
    const socket = Object.assign(new EventEmitter(), {
      remoteAddress: address,
      remotePort,
      destroyed: false,
      destroy: () => {
        socket.destroyed = true;
        socket.emit('close');
      },
    });
    const refusal = guests.admit(socket as unknown as Socket, maxPerAddress);
    const guest = guests.get(socket as unknown as Socket);
    if (guest !== undefined) guest.usedAtMs = usedAtMs;
    return { socket, refusal };
  };
  return { come, ended, guests };
}

test('an attacker with all connections makes room for others, also if he uses them', () => {
  for (const usedAtMs of [0, 5]) {
    const { come, ended } = open();
    for (let n = 0; n < MAX; n++) come('attacker', usedAtMs);
    const other = come('other', 1);
    assert.equal([other.refusal, ended], [undefined, ['attacker']]);
    for (let n = 0; n < 10; n++) come('attacker', usedAtMs);
    assert.is(other.socket.destroyed, false);
  }
});

test('on one machine, connections that do something stay, and the oldest of the others goes', () => {
  const { come } = open();
  const busy = come('here', 7);
  const silent = Array.from({ length: MAX - 1 }, () => come('here'));
  assert.is(come('here').refusal, undefined);
  assert.equal(
    [busy, ...silent].map(({ socket }) => socket.destroyed),
    [false, true, false, false],
  );
});

test('with nothing but busy connections of one machine, a newcomer from there is refused', () => {
  const { come } = open();
  for (let n = 0; n < MAX; n++) come('here', 7);
  assert.match(come('here').refusal ?? '', /has 4 connections already/);
});

test('an address has no more connections than the configuration says, and room again when one has closed', () => {
  const { come } = open();
  const first = come('here', 0, 2);
  come('here', 0, 2);
  assert.match(come('here', 0, 2).refusal ?? '', /max\.connections\.per\.ip/);
  first.socket.destroy();
  assert.is(come('here', 0, 2).refusal, undefined);
});

test('a client that comes back from the same port before its old socket has closed takes one place', () => {
  const { come, guests } = open();
  const old = come('here', 7, UNLIMITED, 5_000);
  const again = come('here', 7, UNLIMITED, 5_000);
  assert.is(guests.utilization, 1 / MAX);
  old.socket.destroy();
  assert.is(guests.utilization, 1 / MAX);
  again.socket.destroy();
  assert.is(guests.utilization, 0);
});

test.run();
