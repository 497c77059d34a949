// Handlers in threads of their own: whatever one does, it costs at most an attempt of its job.
// time limit: 120 s
// real threads
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { TidemarkError } from '../../src/index.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { countsOf, moduleOf, shareCluster, untilState } from './api-fixtures.ts';

const { open } = await shareCluster();

test('a worker whose module cannot be loaded takes no job, and says where the fault is', () =>
  withDirectory(async (directory) => {
    const queue = open();
    await queue.send('a', { id: 'a' });
    const sources = { missing: '', syntax: '\nconst x = ;', throws: '\nnotDefined();', empty: 'export {};' };
    for (const [name, source] of Object.entries(sources)) {
      const path = join(directory, `${name}.mjs`);
      if (name !== 'missing') writeFileSync(path, source);
      const worker = queue.process(pathToFileURL(path));
      const { code, message } = await new Promise<TidemarkError>((resolve) => worker.on('warning', resolve));
      assert.is(code, 'INVALID_ARGUMENT');
      assert.match(message, source.startsWith('\n') ? `${path}:2)` : path);
    }
    assert.equal(await countsOf(queue), { waiting: 1 });
    queue.process(moduleOf('export default () => {};'));
    await untilState(queue, 'a', 'completed');
  }));

test.run();
