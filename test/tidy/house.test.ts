import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { largeFiles, leftoversInText, listFiles, lockedAddresses, topLevelNames } from './house.ts';

function inDirectory(use: (root: string) => void): void {
  const root = mkdtempSync(join(tmpdir(), 'tidemark-house-'));
  try {
    use(root);
  } finally {
    rmSync(root, { recursive: true, force: true });
  }
}

test('an unknown file at the top level is found', () => {
  assert.equal(topLevelNames(['src', '.ci', 'dist', 'a.log', 'docs', 'README.md']), [
    'docs: does not belong at the top level',
  ]);
});

test('a file over a megabyte is found, except in folders of tools', () => {
  inDirectory((root) => {
    mkdirSync(join(root, 'dist'));
    mkdirSync(join(root, 'src'));
    for (const name of ['dist/large', 'src/large']) writeFileSync(join(root, name), Buffer.alloc(1_000_001));
    writeFileSync(join(root, 'src/small'), Buffer.alloc(1_000_000));
    const paths = listFiles(root);
    assert.equal(paths, ['src/large', 'src/small']);
    assert.equal(largeFiles(root, paths), ['src/large: has 1000001 bytes, more than 1000000']);
  });
});

test('an address in the lock file is found', () => {
  inDirectory((root) => {
    writeFileSync(join(root, 'package-lock.json'), '{\n  "resolved": "somewhere"\n}\n');
    assert.equal(lockedAddresses(root), ['package-lock.json:2: "resolved": "somewhere"']);
  });
});

test('notes about unfinished work are found', () => {
  // Split, because this file is searched too.
  for (const word of [`TO${'DO'}`, `FIX${'ME'}`, `XX${'X'}`]) {
    assert.equal(leftoversInText('a.md', `fine\n// ${word}: later`), [
      `a.md:2: ${word}: do it, or write down what is true today`,
    ]);
  }
  assert.equal(leftoversInText('a.md', `TO${'DO'}S and a XX${'X'}L shirt`), []);
});

test.run();
