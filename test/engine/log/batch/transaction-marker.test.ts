import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { wallTime } from '../../../../src/engine/common/wall-time.ts';
import {
  BatchAttribute,
  writeBaseOffset,
  writeLeaderEpoch,
} from '../../../../src/engine/log/batch/record-batch.ts';
import {
  encodeMarker,
  isMarkerHeader,
  readMarker,
} from '../../../../src/engine/log/batch/transaction-marker.ts';
import * as fc from '../../../tools/fast-check.ts';
import { encodeBatch, goldenBatches } from './record-batch-fixtures.ts';

const markers = goldenBatches().filter(({ golden }) => golden.control !== undefined);

test("markers have Kafka's bytes", () => {
  assert.is(markers.length, 2);
  for (const { golden, bytes } of markers) {
    const marker = { isCommit: golden.control === 'commit', coordinatorEpoch: 12 };
    assert.equal(readMarker(bytes, 0), marker);
    const [producerId, epoch] = golden.producer as readonly [number, number, number];
    const ours = encodeMarker(producerId, epoch, marker, wallTime(golden.records[0].timestamp)).slice();
    writeBaseOffset(ours, 0, golden.baseOffset as number);
    writeLeaderEpoch(ours, 0, golden.leaderEpoch as number);
    assert.equal(ours, bytes);
  }
});

test('other batches are no markers', () => {
  const { TRANSACTIONAL, CONTROL } = BatchAttribute;
  const record = { key: Buffer.from([0, 0, 0, 1]), value: Buffer.alloc(6) };
  const producer = [7, 0, 0] as const;
  const others = [
    encodeBatch([record], { producer, attributes: TRANSACTIONAL }),
    encodeBatch([record], { producer, attributes: CONTROL }),
    encodeBatch([record], { attributes: TRANSACTIONAL | CONTROL }),
  ];
  for (const bytes of others)
    assert.equal([isMarkerHeader(bytes, 0), readMarker(bytes, 0)], [false, undefined]);
  const unknown = encodeBatch([{ ...record, key: Buffer.from([0, 0, 0, 2]) }], {
    producer,
    attributes: TRANSACTIONAL | CONTROL,
  });
  assert.equal([isMarkerHeader(unknown, 0), readMarker(unknown, 0)], [true, undefined]);
});

test('whatever overwrites a marker while it is read, nothing is thrown', () => {
  const { bytes } = markers[0];
  fc.assert(
    fc.property(
      fc.nat(bytes.length - 1),
      fc.uint8Array({ maxLength: 20 }),
      fc.nat(20),
      (at, garbage, cut) => {
        const changed = bytes.slice(0, bytes.length - cut);
        changed.set(garbage.subarray(0, Math.max(0, changed.length - at)), Math.min(at, changed.length));
        const found = readMarker(changed, 0);
        assert.ok(found === undefined || typeof found.isCommit === 'boolean');
      },
    ),
  );
});

test.run();
