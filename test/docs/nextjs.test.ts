// The part of the Next.js guide that needs no Next.js. processes.test.ts runs all of it.
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { examplesOf, readPage, runExample } from '../tools/examples.ts';

test('openEmails() tries again after a failure, and then keeps its queue', async () => {
  const example = examplesOf(readPage('queue/nextjs.md')).find(({ program }) =>
    program.startsWith('// emails.js'),
  );
  const output = await runExample(`${example?.program}
    process.env.DATA_DIR = process.execPath;
    console.log(await openEmails().then(() => 'opened', () => 'failed'));
    delete process.env.DATA_DIR;
    const emails = await openEmails();
    console.log(emails === (await openEmails()));
    await emails.close();`);
  assert.is(output.trim(), 'failed\ntrue');
});

test.run();
