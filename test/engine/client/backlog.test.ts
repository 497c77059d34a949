import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Backlog } from '../../../src/engine/client/backlog.ts';

test('what is added first leaves first, however many there are', () => {
  const backlog = new Backlog<number>();
  const left: number[] = [];
  for (let n = 0; n < 10_000; n++) {
    backlog.push(n);
    if (n % 3 > 0) left.push(backlog.shift());
  }
  assert.is(backlog.length, 10_000 - left.length);
  while (backlog.length > 0) left.push(backlog.shift());
  assert.equal(
    left,
    Array.from({ length: 10_000 }, (_, n) => n),
  );
  assert.is(backlog.first, undefined);
});

test('those that are taken out from anywhere leave the others in their order', () => {
  const backlog = new Backlog<number>();
  for (let n = 0; n < 8; n++) backlog.push(n);
  backlog.shift();
  assert.equal(
    backlog.removeWhere((n) => n % 2 === 0),
    [2, 4, 6],
  );
  assert.equal([backlog.shift(), backlog.shift(), backlog.first, backlog.length], [1, 3, 5, 2]);
});

test.run();
