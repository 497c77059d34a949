import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ConnectionQuotas } from '../../../src/kafka/broker/connection-quotas.ts';

const MAX = 4;
const UNLIMITED = Number.POSITIVE_INFINITY;

/** A port with capacity for four sockets, and the addresses that were evicted. */
function open() {
  const ended: string[] = [];
  const quotas = new ConnectionQuotas(MAX, (address) => ended.push(address));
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
    const rejection = quotas.admit(socket as unknown as Socket, maxPerAddress);
    const tracked = quotas.get(socket as unknown as Socket);
    if (tracked !== undefined) tracked.usedAtMs = usedAtMs;
    return { socket, rejection };
  };
  return { come, ended, guests: quotas };
}

test('connections of an attacker who holds them all are evicted for others, even if they are in use', () => {
  for (const usedAtMs of [0, 5]) {
    const { come, ended } = open();
    for (let n = 0; n < MAX; n++) come('attacker', usedAtMs);
    const other = come('other', 1);
    assert.equal([other.rejection, ended], [undefined, ['attacker']]);
    for (let n = 0; n < 10; n++) come('attacker', usedAtMs);
    assert.is(other.socket.destroyed, false);
  }
});

test('on one machine, connections that do something stay, and the oldest of the others goes', () => {
  const { come } = open();
  const busy = come('here', 7);
  const silent = Array.from({ length: MAX - 1 }, () => come('here'));
  assert.is(come('here').rejection, undefined);
  assert.equal(
    [busy, ...silent].map(({ socket }) => socket.destroyed),
    [false, true, false, false],
  );
});

test('with nothing but busy connections of one machine, a newcomer from there is rejected', () => {
  const { come } = open();
  for (let n = 0; n < MAX; n++) come('here', 7);
  assert.match(come('here').rejection ?? '', /has 4 connections already/);
});

test('an address has no more connections than the configuration says, and capacity again when one has closed', () => {
  const { come } = open();
  const first = come('here', 0, 2);
  come('here', 0, 2);
  assert.match(come('here', 0, 2).rejection ?? '', /max\.connections\.per\.ip/);
  first.socket.destroy();
  assert.is(come('here', 0, 2).rejection, undefined);
});

test('a client that comes back from the same port before its old socket has closed takes one place', () => {
  const { come, guests: quotas } = open();
  const old = come('here', 7, UNLIMITED, 5_000);
  const again = come('here', 7, UNLIMITED, 5_000);
  assert.is(quotas.utilization, 1 / MAX);
  old.socket.destroy();
  assert.is(quotas.utilization, 1 / MAX);
  again.socket.destroy();
  assert.is(quotas.utilization, 0);
});

test.run();
