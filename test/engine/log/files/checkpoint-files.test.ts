import { Buffer } from 'node:buffer';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  CheckpointError,
  decodeEpochs,
  decodeMetaProperties,
  encodeEpochs,
  encodeMetaProperties,
  overwriteFileNow,
  readDecoded,
  readWhole,
  replaceFile,
  replaceFileNow,
  writeWhole,
} from '../../../../src/engine/log/files/checkpoint-files.ts';
import { DiskError } from '../../../../src/engine/log/files/disk.ts';
import { readEpochs } from '../../../../src/engine/log/files/epoch-list.ts';
import { EPOCHS_FILE } from '../../../../src/engine/log/files/file-names.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import * as fc from '../../../tools/fast-check.ts';
import { corruptVersionsOf, put } from '../partition-fixtures.ts';
import { textOf } from './disk-contract.ts';
import { FaultyDisk } from './faulty-disk.ts';

const META = { clusterId: 'mkU3OEVBNTcwNTJENDM2Qg', nodeId: 2, directoryId: 'T0k3rRRWQWaSSQ9K1D2R3w' };

interface Format {
  readonly encode: () => Buffer;
  /** Decodes bytes and encodes the result. */
  readonly again: (bytes: Buffer) => Buffer;
}

/** Each format, with a value that covers its whole syntax. */
const formats: Readonly<Record<string, Format>> = {
  'meta properties': {
    encode: () => withoutCrc(encodeMetaProperties(META)),
    again: (bytes) => withoutCrc(encodeMetaProperties(decodeMetaProperties('file', bytes))),
  },
};

/** Kafka's form of the file, which the `log` commands read too. */
function withoutCrc(bytes: Buffer): Buffer {
  return bytes.subarray(0, bytes.lastIndexOf('\n', -2) + 1);
}

function rejection(act: () => unknown): CheckpointError {
  try {
    act();
  } catch (error) {
    if (error instanceof CheckpointError) return error;
    throw error;
  }
  throw new Error('nothing was rejected');
}

test("the files have the same text as Kafka's", () => {
  assert.is(
    formats['meta properties'].encode().toString(),
    `version=1\ncluster.id=${META.clusterId}\nnode.id=2\ndirectory.id=${META.directoryId}\n`,
  );
});

test("meta.properties is read in Java's form, with comments and in any order", () => {
  const text = `#\n#Sat Nov 21 11:30:34 UTC 2026\nnode.id=2\ndirectory.id=${META.directoryId}\nversion=1\ncluster.id=${META.clusterId}\n`;
  assert.equal(decodeMetaProperties('file', Buffer.from(text)), META);
});

test('encoded values are decoded again', () => {
  const steps = fc.array(fc.tuple(fc.integer({ min: 1, max: 99 }), fc.integer({ min: 1, max: 2 ** 40 })));
  fc.assert(
    fc.property(steps, (gaps) => {
      let [epoch, startOffset] = [-1, -1];
      const entries = gaps.map(([more, further]) => {
        epoch += more;
        startOffset += further;
        return { epoch, startOffset };
      });
      assert.equal(decodeEpochs('file', encodeEpochs(entries)), entries);
    }),
  );
});

test('a flipped bit makes a file corrupt, or changes it into other valid text', () => {
  for (const [name, { encode, again }] of Object.entries(formats)) {
    const whole = encode();
    let rejected = 0;
    for (let bit = 0; bit < whole.length * 8; bit++) {
      const bytes = Buffer.from(whole);
      bytes[bit >>> 3] ^= 1 << (bit & 7);
      try {
        assert.ok(again(bytes).equals(bytes), `${name}, bit ${bit}: half of it was read`);
      } catch (error) {
        if (!(error instanceof CheckpointError)) throw error;
        assert.ok(error.message.startsWith('file '), error.message);
        assert.ok(/^[ -~]+$/.test(error.message), error.message);
        rejected += 1;
      }
    }
    assert.ok(
      rejected > whole.length * 2,
      `${name}: only ${rejected} of ${whole.length * 8} flips were rejected`,
    );
  }
});

test('a file that was cut, emptied, or extended is corrupt', () => {
  for (const [name, { encode, again }] of Object.entries(formats)) {
    const whole = encode();
    const broken: Buffer[] = [
      Buffer.concat([whole, Buffer.from('x')]),
      Buffer.concat([whole, Buffer.alloc(20)]),
    ];
    for (let length = 0; length < whole.length; length++) {
      broken.push(whole.subarray(0, length));
      // A file whose size reached the disk, but not all of its bytes.
      broken.push(Buffer.concat([whole.subarray(0, length), Buffer.alloc(whole.length - length)]));
    }
    for (const bytes of broken)
      assert.is(rejection(() => again(bytes)).reason, 'corrupt', `${name}: ${bytes.toString('latin1')}`);
  }
});

test('random bytes throw a CheckpointError', () => {
  const noise = fc.oneof(fc.uint8Array({ maxLength: 80 }), fc.string({ maxLength: 80 }));
  for (const { again } of Object.values(formats)) {
    fc.assert(
      fc.property(noise, (bytes) => {
        rejection(() => again(Buffer.from(bytes as Uint8Array)));
      }),
    );
  }
});

test('a newer version is not corruption, and the message names it', () => {
  const newer: [string, RegExp][] = [['meta properties', /1/]];
  for (const [name, version] of newer) {
    const text = formats[name].encode().toString().replace(version, '3');
    const error = rejection(() => formats[name].again(Buffer.from(text)));
    assert.is(error.reason, 'newer', name);
    assert.match(error.message, /^file has version 3; this version of Tidemark reads [01]\. /);
  }
});

test('the message names the line, the expected text and the actual one', () => {
  const messageOf = (decode: (path: string, bytes: Buffer) => unknown, text: string): string =>
    rejection(() => decode('/data/file', Buffer.from(text))).message;
  const start = '/data/file is corrupt: ';
  assert.is(messageOf(decodeMetaProperties, 'version=1\nnode.id=1\n'), `${start}cluster.id is missing.`);
  assert.is(
    messageOf(decodeMetaProperties, 'version=0\nbroker.id=1\n'),
    `${start}line 2 should be version, cluster.id, node.id or directory.id, each once, but is 'broker.id=1'.`,
  );
});

test('values that could not be read again are not written', () => {
  const isMisuse = (error: unknown): boolean => error instanceof Error && !(error instanceof CheckpointError);
  for (const number of [-1, 0.5, Number.NaN, 2 ** 53]) {
    assert.throws(() => encodeMetaProperties({ ...META, nodeId: number }), isMisuse);
  }
});

test("Kafka's epoch file can be decoded, but a log uses only one with a matching checksum", () => {
  const disk = new MemoryDisk();
  disk.makeDirectory('t');
  const read = (bytes: Buffer): unknown => {
    put(disk, `t/${EPOCHS_FILE}`, bytes);
    return readEpochs(disk, 't').entries;
  };
  const entries = [{ epoch: 4, startOffset: 1907 }];
  assert.equal(decodeEpochs('file', Buffer.from('0\n1\n4 1907\n')), entries);
  assert.equal(read(encodeEpochs(entries)), entries);
  for (const bytes of corruptVersionsOf(encodeEpochs(entries))) assert.equal(read(bytes), []);
});

test('readWhole() returns a copy of the file, or undefined if it is missing', () => {
  const disk = new MemoryDisk();
  assert.is(readWhole(disk, 'missing'), undefined);
  assert.is(readDecoded(disk, 'missing', decodeEpochs), undefined);
  const file = disk.open('large', 'create');
  const bytes = Buffer.from(Array.from({ length: 600_000 }, (_, n) => n % 251));
  file.write(0, [bytes]);
  const read = readWhole(disk, 'large');
  file.write(0, [Buffer.alloc(600_000)]);
  assert.ok(read?.equals(bytes));
  file.write(0, [Buffer.from('0\nx\n')]);
  assert.throws(
    () => readDecoded(disk, 'large', decodeEpochs),
    (error: unknown) => error instanceof CheckpointError && error.path === 'memory:large',
  );
  file.close();
});

test('writeWhole() overwrites a file without emptying it first', () => {
  const file = new MemoryDisk().open('served', 'create');
  const sizes: number[] = [];
  const truncate = file.truncate.bind(file);
  file.truncate = (size) => {
    sizes.push(size);
    truncate(size);
  };
  for (const text of ['three', 'four and more', 'five', 'sixth']) {
    writeWhole(file, Buffer.from(text));
    assert.is(file.read(0, file.size).toString(), text);
  }
  assert.equal(sizes, [4]);
  writeWhole(file, Buffer.alloc(0));
  assert.is(file.size, 0);
});

test('a file is replaced completely, even if a crash has left a temporary one', async () => {
  const disk = new MemoryDisk();
  disk.makeDirectory('topic-0');
  const left = disk.open('topic-0/a.tmp', 'create');
  left.write(0, [Buffer.alloc(100, 0x78)]);
  left.close();
  await replaceFile(disk, 'topic-0/a', Buffer.from('first'));
  assert.is(textOf(disk, 'topic-0/a'), 'first');
  replaceFileNow(disk, 'topic-0/a', Buffer.from('2'));
  assert.is(textOf(disk, 'topic-0/a'), '2');
  await replaceFile(disk, 'topic-0/a', Buffer.from(''));
  assert.is(textOf(disk, 'topic-0/a'), '');
  assert.equal(disk.list('topic-0'), ['a']);
  await replaceFile(disk, 'top', Buffer.from('level'));
  assert.is(textOf(disk, 'top'), 'level');
});

test('overwriting a file leaves nothing of its old contents', () => {
  const disk = new MemoryDisk();
  for (const length of [3, 5, 5, 2, 5_000, 4_000, 4_500]) {
    const text = String(length).padEnd(length, '.');
    overwriteFileNow(disk, 'a', Buffer.from(text));
    assert.is(textOf(disk, 'a'), text);
  }
  assert.equal(disk.list(''), ['a']);
});

test('replacements of one file run in the order of their calls', async () => {
  const disk = new MemoryDisk();
  const all = ['one', 'two', 'three'].map((text) => replaceFile(disk, 'a', Buffer.from(text)));
  assert.throws(() => replaceFileNow(disk, 'a', Buffer.from('now')), /has a durable replacement in progress/);
  await all[0];
  assert.is(textOf(disk, 'a'), 'one');
  await Promise.all(all);
  assert.is(textOf(disk, 'a'), 'three');
  replaceFileNow(disk, 'a', Buffer.from('now'));
  assert.is(textOf(disk, 'a'), 'now');
});

/** The disk after each operation of replacing `a`. */
async function atEveryOperation(
  replace: (disk: FaultyDisk) => Promise<void> | void,
  check: (disk: FaultyDisk, wasReplaced: boolean) => void,
): Promise<void> {
  for (const code of ['ENOSPC', 'EIO']) {
    for (const always of [false, true]) {
      for (let seed = 0; seed < 20; seed++) {
        let wasReplaced = false;
        for (let nth = 1; !wasReplaced; nth++) {
          assert.ok(nth < 20);
          const disk = new FaultyDisk({ seed: seed * 100 + nth });
          await replaceFile(disk, 'a', Buffer.from('old'));
          disk.fail({ kind: 'any', nth, code, always });
          try {
            await replace(disk);
            wasReplaced = true;
          } catch (error) {
            assert.ok(error instanceof DiskError && error.code === code);
          }
          disk.heal();
          check(disk, wasReplaced);
        }
      }
    }
  }
}

test('a durable replacement that is interrupted by a fault or a power failure leaves the old file or the new one', async () => {
  const seen = new Set<string>();
  await atEveryOperation(
    (disk) => replaceFile(disk, 'a', Buffer.from('new file')),
    (disk, wasReplaced) => {
      for (const after of [disk.kill('cut'), disk.crash(), disk.crash()]) {
        const text = textOf(after, 'a');
        assert.ok(text === 'new file' || (!wasReplaced && text === 'old'), text);
        seen.add(`${wasReplaced} ${text}`);
      }
    },
  );
  assert.equal([...seen].sort(), ['false new file', 'false old', 'true new file']);
});

test('a replacement without syncs that is interrupted by a fault or a kill leaves the old file or the new one', () =>
  atEveryOperation(
    (disk) => replaceFileNow(disk, 'a', Buffer.from('new file')),
    (disk, wasReplaced) => assert.is(textOf(disk.kill(), 'a'), wasReplaced ? 'new file' : 'old'),
  ));

test('after a failed replacement the next one succeeds', async () => {
  const disk = new FaultyDisk();
  disk.fail({ kind: 'sync', nth: 1, code: 'EIO' });
  const first = replaceFile(disk, 'a', Buffer.from('first')).then(
    () => 'done',
    () => 'rejected',
  );
  await replaceFile(disk, 'a', Buffer.from('second'));
  assert.is(await first, 'rejected');
  assert.is(textOf(disk.crash(), 'a'), 'second');
});

test.run();
