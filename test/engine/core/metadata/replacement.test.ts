import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Replacement } from '../../../../src/engine/core/metadata/replacement.ts';
import { rejection } from '../../client/error-assertions.ts';

function replacement(racks: readonly (string | null)[], load: readonly number[] = []): Replacement {
  const places = racks.map((rack, n) => ({ id: n + 1, rack }));
  return new Replacement(places, new Map(load.map((held, n) => [n + 1, held])));
}

test('new replicas go to the brokers with the fewest, counting those just assigned', () => {
  const chosen = replacement([null, null, null, null], [3, 0, 1, 1]);
  assert.equal(chosen.extend([1], 2), [1, 2]);
  assert.equal(chosen.extend([1], 3), [1, 2, 3]);
  assert.equal(chosen.extend([1], 2), [1, 4]);
});

test('new replicas prefer another rack to a less loaded broker', () => {
  const chosen = replacement(['a', 'a', 'b', 'c'], [0, 0, 9, 8]);
  assert.equal(chosen.extend([1], 3), [1, 4, 3]);
  assert.equal(chosen.extend([1, 3, 4], 4), [1, 3, 4, 2]);
});

test('replicas out of sync are removed first, then those that share a rack, and the order stays', () => {
  const chosen = replacement(['a', 'a', 'b', null]);
  assert.equal(chosen.reduce([1, 2, 3], [2, 3], 2), [2, 3]);
  assert.equal(chosen.reduce([1, 2, 3], [1, 2, 3], 2), [1, 3]);
  assert.equal(chosen.reduce([4, 2, 1], [1], 1), [1]);
  assert.equal(chosen.reduce([4, 2, 1], [4, 2, 1], 3), [4, 2, 1]);
});

test('a replica out of sync is removed even if the others share a rack', () => {
  const chosen = replacement(['a', 'a', 'b']);
  assert.equal(chosen.reduce([1, 2, 3], [1, 2], 2), [1, 2]);
  assert.equal(chosen.reduce([1, 2, 3], [1], 2), [1, 3], 'racks decide among the replicas out of sync');
});

test('a replacement takes the same position, and keeps the racks apart', () => {
  const chosen = replacement(['a', 'b', 'b', 'a'], [1, 1, 1, 0]);
  assert.equal(chosen.replace([1, 2], 2), [1, 3]);
  assert.equal(replacement([null, null, null], [1, 1, 0]).replace([2, 1], 2), [3, 1]);
});

test('too few brokers for the replicas are rejected', () => {
  const chosen = replacement([null, null]);
  assert.throws(
    () => chosen.extend([1], 3),
    rejection('INVALID_REPLICATION_FACTOR', /no broker for replica 3 of a partition: .* is 2,/),
  );
  assert.throws(
    () => chosen.replace([1, 2], 2),
    rejection('INVALID_REPLICATION_FACTOR', /replica 2 of a partition, besides broker 2/),
  );
});

test.run();
