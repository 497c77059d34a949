import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import {
  type ClusterFile,
  decodeClusterFile,
  encodeClusterFile,
  writeClusterFile,
} from '../../../src/engine/data-directory/cluster-file.ts';
import { newUuid } from '../../../src/engine/platform/random.ts';
import * as fc from '../../tools/fast-check.ts';
import { assertRejected } from '../client/error-assertions.ts';
import { withDirectory } from './directory-fixtures.ts';

const PATH = '/data/cluster.json';

function originOf(initialVoters: number, isBootstrapping = false): ClusterFile {
  const members = Array.from({ length: initialVoters }, (_, n) => ({ id: n + 1, directoryId: newUuid() }));
  return { clusterId: newUuid(), initialVoters: members, isBootstrapping };
}

function rejectionOf(text: string): TidemarkError {
  try {
    decodeClusterFile(text, PATH);
  } catch (error) {
    if (error instanceof TidemarkError && error.code === 'DATA_DIRECTORY_INVALID') return error;
    throw error;
  }
  throw new Error(`taken: ${text}`);
}

test('the file is read as it was written', () => {
  for (const isBootstrapping of [false, true]) {
    for (const initialVoters of [1, 3, 5]) {
      const origin = originOf(initialVoters, isBootstrapping);
      assert.equal(decodeClusterFile(encodeClusterFile(origin), PATH), origin);
    }
  }
});

test('the file is readable for people: the version, the cluster, and a line for each voter', () => {
  const directoryId = 'AAAAAAAAAAAAAAAAAAAAAA';
  const initialVoters = [
    { id: 1, directoryId },
    { id: 2, directoryId },
  ];
  assert.is(
    encodeClusterFile({ clusterId: 'c', initialVoters, isBootstrapping: false }),
    `{\n  "version": 1,\n  "clusterId": "c",\n  "voters": [\n    {"id":1,"directoryId":"${directoryId}"},\n    {"id":2,"directoryId":"${directoryId}"}\n  ]\n}\n`,
  );
});

test('an invalid value is named by its place', () => {
  const wrong: [string, RegExp, RegExp][] = [
    ['"clusterId": 5', /"clusterId": "[\w-]+"/, /clusterId must be a string/],
    ['"version": "1"', /"version": 1/, /version must be a whole number/],
    ['"version": 0', /"version": 1/, /version must be a whole number of at least 1/],
    ['"voters": {}', /"voters": \[[\s\S]*\]/, /voters must be a list/],
    ['"voters": []', /"voters": \[[\s\S]*\]/, /voters must be different brokers in ascending order/],
    ['"voters": [1]', /"voters": \[[\s\S]*\]/, /voters\[0\] must be an object/],
    ['"id":2', /"id":1/, /voters must be different brokers in ascending order; it is '\[2, 2, 3\]'/],
    ['"id":0', /"id":1/, /voters\[0\]\.id must be a whole number of at least 1/],
    ['"directoryId":"x"', /"directoryId":"[\w-]{22}"/, /voters\[0\]\.directoryId must be a string/],
    ['"bootstrapping": 1', /"bootstrapping": true/, /bootstrapping must be true, or left out/],
  ];
  const text = encodeClusterFile(originOf(3, true));
  for (const [replacement, pattern, expectedMessage] of wrong) {
    assert.match(text, pattern);
    const { message } = rejectionOf(text.replace(pattern, replacement));
    assert.match(message, expectedMessage);
    assert.ok(message.startsWith(`The file ${PATH} is corrupt: `), message);
  }
  assert.match(rejectionOf('null').message, /the file must be an object/);
});

test('a newer version is rejected', () => {
  const text = encodeClusterFile(originOf(1)).replace('"version": 1', '"version": 2');
  assert.match(rejectionOf(text).message, /has version 2/);
});

test('a corrupt file gives an error or another valid state, never a crash', () => {
  const bytes = Buffer.from(encodeClusterFile(originOf(3, true)));
  fc.assert(
    fc.property(fc.integer({ min: 0, max: bytes.length * 8 - 1 }), fc.boolean(), (bit, cut) => {
      const corrupted = Buffer.from(cut ? bytes.subarray(0, bit >> 3) : bytes);
      if (!cut) corrupted[bit >> 3] ^= 1 << (bit & 7);
      try {
        // If it gives another state, that can be written and read.
        const origin = decodeClusterFile(corrupted.toString(), PATH);
        assert.equal(decodeClusterFile(encodeClusterFile(origin), PATH), origin);
      } catch (error) {
        assert.ok(error instanceof TidemarkError, String(error));
      }
    }),
    { numRuns: 2_000 },
  );
});

test('a new file replaces the old one, and no temporary file is left', () =>
  withDirectory(async (root) => {
    const path = join(root, 'cluster.json');
    writeFileSync(`${path}.tmp`, 'x'.repeat(10_000));
    for (const isDurable of [true, false]) {
      const origin = originOf(3, isDurable);
      await writeClusterFile(path, origin, isDurable);
      assert.equal(decodeClusterFile(readFileSync(path, 'utf8'), path), origin);
      assert.equal(readdirSync(root), ['cluster.json']);
    }
  }));

test('a failed write is reported, and can be repeated', () =>
  withDirectory(async (root) => {
    const directory = join(root, 'd');
    const path = join(directory, 'cluster.json');
    await assertRejected(
      writeClusterFile(path, originOf(1), true),
      'KAFKA_STORAGE_ERROR',
      /cluster\.json could not be written/,
    );
    mkdirSync(directory);
    await writeClusterFile(path, originOf(1), true);
    assert.ok(existsSync(path));
  }));

test.run();
