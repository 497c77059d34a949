import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { defaultJobs, lackOf, type Machine } from './machine.ts';

const GIB = 2 ** 30;

const MACHINE: Machine = {
  cores: 8,
  memoryBytes: 64 * GIB,
  descriptors: 8_192,
  temporaryDirectory: '/tmp',
  freeBytes: 2 * GIB,
};

test('the number of jobs follows the cores, as far as the memory allows', () => {
  const jobsWith = (changes: Partial<Machine>) => Object.values(defaultJobs({ ...MACHINE, ...changes }));
  assert.equal(jobsWith({}), [8, 2]);
  assert.equal(jobsWith({ cores: 1 }), [1, 1]);
  assert.equal(jobsWith({ cores: 128 }), [16, 16]);
  assert.equal(jobsWith({ cores: 128, memoryBytes: 2 * GIB }), [2, 2]);
  assert.equal(jobsWith({ memoryBytes: GIB / 2 }), [1, 1]);
});

test('a machine that lacks something gets a line with the setting to change', () => {
  assert.is(lackOf(MACHINE), undefined);
  assert.match(`${lackOf({ ...MACHINE, descriptors: 8_191 })}`, 'ulimit');
  assert.match(`${lackOf({ ...MACHINE, freeBytes: undefined })}`, /write.*TMPDIR/);
  assert.match(`${lackOf({ ...MACHINE, freeBytes: GIB })}`, /GiB.*TMPDIR/);
  for (const temporaryDirectory of ['/my files', '/größe'])
    assert.match(`${lackOf({ ...MACHINE, temporaryDirectory })}`, /ASCII.*TMPDIR/);
});

test.run();
