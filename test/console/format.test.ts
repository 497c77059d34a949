// real threads
import { readFileSync } from 'node:fs';
import { transformSync } from 'esbuild';
import { test } from 'uvu';
import * as assert from 'uvu/assert';

// The build makes no modules of the page's sources.
const source = readFileSync(new URL('../../../src/console/page/format.ts', import.meta.url), 'utf8');
const { code } = transformSync(source, { loader: 'ts' });
const { duration, period }: Record<string, (ms: number) => string> = await import(
  `data:text/javascript,${encodeURIComponent(code)}`
);

test('a measured time is rounded to a readable unit', () => {
  const texts = [0, 0.054, 7.25, 250, 1_020, 12_400, 900_000, 5_400_000].map(duration);
  assert.equal(texts, ['0 ms', '0.05 ms', '7.3 ms', '250 ms', '1.0 s', '12 s', '15 min', '1.5 h']);
});

test('a configured time is exact', () => {
  assert.equal([0, 1_500, 900_000, 6_000_000].map(period), ['0 ms', '1,500 ms', '15 min', '100 min']);
});

test.run();
