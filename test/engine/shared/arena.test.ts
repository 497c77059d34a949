import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Arena, ArenaView } from '../../../src/engine/shared/arena.ts';

const LARGE_BYTES = 2 ** 28;

test('a view reaches every region that is allocated after it was made', () => {
  const arena = new Arena();
  const view = new ArenaView(arena.memory);
  for (let count = 0; count < 3; count++) {
    const address = arena.allocate(LARGE_BYTES);
    Atomics.store(arena.int32, address / 4, 7);
    assert.is(Atomics.load(view.int32, address / 4), 7);
  }
});

test('a region is filled with zeros when it is used again', () => {
  const arena = new Arena();
  const address = arena.allocate(256);
  arena.bytes.fill(1, address, address + 256);
  arena.release(address, 256);
  assert.is(arena.allocate(256), address);
  assert.ok(arena.bytes.subarray(address, address + 256).every((byte) => byte === 0));
});

test('memory that is full is rejected', () => {
  const arena = new Arena();
  assert.throws(
    () => {
      for (;;) arena.allocate(LARGE_BYTES);
    },
    ({ code }: { code: string }) => code === 'UNSUPPORTED',
  );
});

test.run();
