import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32cByTable } from '../../../../native-free/crc32c/index.ts';
import { ProducerStates } from '../../../../src/engine/core/replication/producer-states.ts';
import { decodeProducers, encodeProducers } from '../../../../src/engine/log/segments/producer-snapshot.ts';
import * as fc from '../../../tools/fast-check.ts';

const batches = fc.array(
  fc.record({
    producerId: fc.nat(5),
    records: fc.integer({ min: 1, max: 1_000 }),
    firstSequence: fc.nat(2 ** 31 - 1),
    timestamp: fc.oneof(fc.constant(-1), fc.nat(2 ** 31), fc.maxSafeNat()),
    gap: fc.nat(3),
  }),
);

function statesOf(
  all: readonly {
    producerId: number;
    records: number;
    firstSequence: number;
    timestamp: number;
    gap: number;
  }[],
): ProducerStates {
  const states = new ProducerStates();
  let leo = 2 ** 40;
  for (const { producerId, records, firstSequence, timestamp, gap } of all) {
    const baseOffset = leo + gap;
    leo = baseOffset + records;
    const producerEpoch = producerId * 100;
    states.apply({ producerId, producerEpoch, firstSequence, baseOffset, nextOffset: leo, timestamp });
  }
  return states;
}

test('snapshots can be encoded and decoded', () => {
  fc.assert(
    fc.property(batches, (all) => {
      const states = statesOf(all);
      const place = { offset: states.end, leaderEpoch: 4 };
      const found = decodeProducers(encodeProducers(states, place));
      assert.equal(found?.id, place);
      assert.equal([...(found?.states.entries() ?? [])], [...states.entries()]);
    }),
  );
});

test('a producer without a batch keeps its epoch', () => {
  const states = new ProducerStates();
  states.restore(9, { epoch: 12, batches: [] });
  const found = decodeProducers(encodeProducers(states, { offset: 0, leaderEpoch: -1 }));
  assert.equal([...(found?.states.entries() ?? [])], [...states.entries()]);
});

test('every changed byte and every cut is detected', () => {
  const bytes = encodeProducers(
    statesOf(
      [1, 2, 1].map((producerId) => ({ producerId, records: 2, firstSequence: 0, timestamp: 1, gap: 0 })),
    ),
    { offset: 6, leaderEpoch: 0 },
  );
  for (let at = 0; at < bytes.length; at++) {
    const corrupted = Buffer.from(bytes);
    corrupted[at] ^= 1 << (at % 8);
    assert.is(decodeProducers(corrupted), undefined, `byte ${at}`);
    assert.is(decodeProducers(bytes.subarray(0, at)), undefined, `length ${at}`);
  }
});

test('inconsistent numbers are rejected even if the checksum matches', () => {
  const states = statesOf([{ producerId: 1, records: 1, firstSequence: 0, timestamp: 1, gap: 0 }]);
  const bytes = encodeProducers(states, { offset: 1, leaderEpoch: 0 });
  for (const count of [-1, 2, 2 ** 31 - 1]) {
    const strange = Buffer.from(bytes);
    strange.writeInt32BE(count, 6);
    strange.writeUInt32BE(crc32cByTable(strange.subarray(6), 0), 2);
    assert.is(decodeProducers(strange), undefined, `${count} producers`);
    const older = Buffer.from(bytes);
    older.writeInt32BE(count, older.length - 4);
    older.writeUInt32BE(crc32cByTable(older.subarray(6), 0), 2);
    assert.is(decodeProducers(older), undefined, `${count} older batches`);
  }
});

test('invalid numbers from a producer can be encoded', () => {
  const states = new ProducerStates();
  states.apply({
    producerId: Number.MAX_SAFE_INTEGER,
    producerEpoch: 2 ** 15 - 1,
    firstSequence: 2 ** 31 - 1,
    baseOffset: 0,
    nextOffset: 2 ** 31,
    timestamp: 2 ** 63,
  });
  const found = decodeProducers(encodeProducers(states, { offset: 2 ** 31, leaderEpoch: 0 }));
  assert.is(
    found?.states.checkSequence(Number.MAX_SAFE_INTEGER, 2 ** 15 - 1, 2 ** 31 - 1, 2 ** 31),
    'duplicate',
  );
});

test.run();
