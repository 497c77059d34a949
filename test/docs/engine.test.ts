// Keeps the sizes true in the table with which the engine's page begins.
import { readFileSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';

const PAGE = new URL('../../../src/engine/README.md', import.meta.url);
/** The sizes are rounded, and a small edit of a file should not need one of the page. */
const TOLERANCE = 0.2;

test("the files in the engine's table have about as many lines as it says", () => {
  const cells = [...readFileSync(PAGE, 'utf8').matchAll(/\]\(([^)]+\.ts)\) \| (\d+) \|/g)];
  assert.is(cells.length, 14);
  for (const [, path, stated] of cells) {
    const lines = readFileSync(new URL(path, PAGE), 'utf8').trimEnd().split('\n').length;
    const isClose = Math.abs(lines - Number(stated)) <= TOLERANCE * Number(stated);
    assert.ok(
      isClose,
      `${path} has ${lines} lines, but src/engine/README.md says ${stated}. Update its table.`,
    );
  }
});

test.run();
