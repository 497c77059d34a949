import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { deadReferences } from './documents.ts';

const PATHS = ['README.md', 'src/README.md', 'src/client/producer.ts', 'src/api/produce.ts'];

function deadIn(text: string, page = 'src/README.md'): readonly string[] {
  return deadReferences(new Map([[page, text]]), PATHS);
}

test('a file that is named and does not exist is found', () => {
  assert.equal(deadIn('See client/producer.ts,\nand `client/consumer.ts`.'), [
    'src/README.md:2: no file is called client/consumer.ts',
  ]);
});

test('a file may be named by the end of its path, or stand for others', () => {
  assert.equal(deadIn('producer.ts, ../src/client/producer.ts, src/client/producer.ts, api/NN-name.ts'), []);
});

test('a link to a missing page or heading is found', () => {
  assert.equal(
    deadIn('# A word\n[a](../README.md) [b](gone.md) [c](#a-word) [d](#a-sentence) [e](client/)'),
    ['src/README.md:2: gone.md leads nowhere', 'src/README.md:2: #a-sentence leads nowhere'],
  );
});

test('examples and addresses are left alone', () => {
  assert.equal(deadIn('```ts\nimport "./mine.ts";\n```\n[Kafka](https://kafka.apache.org)'), []);
});

test('a page may name the files of its own examples', () => {
  assert.equal(deadIn('```ts\n// app.ts\n```\nRun app.ts, not other.ts.'), [
    'src/README.md:4: no file is called other.ts',
  ]);
});

test.run();
