// time limit: 300 s
// real threads
// mostly waits: the page polls every few seconds
// The views of queues, mounted under a prefix as in an application.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ConsoleOptions, createConsole } from '../../src/console/index.ts';
import type { Queue } from '../../src/index.ts';
import {
  countsOf,
  HeldJobs,
  HOUR,
  ignore,
  named,
  SILENT,
  shareCluster,
  untilState,
} from '../queue/api-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { act, checkLooks, inBrowser, withPage, withServer } from './browser.ts';
import type { Page, Route } from './packages.ts';

const PREFIX = '/admin/queues';
const MARKUP = '<img src=x onerror="alert(1)">/?#%';
const { cluster, open } = await shareCluster();

interface Setup {
  readonly options?: ConsoleOptions;
  readonly expected?: RegExp;
  /** What the application answers instead of the console, if anything. */
  readonly intercept?: () => number | undefined;
}

async function withConsole(
  source: Parameters<typeof createConsole>[0],
  use: (page: Page) => Promise<void>,
  setup: Setup = {},
) {
  const handler = createConsole(source, setup.options ?? { role: 'administer', logger: SILENT });
  await withServer(
    (request, response) => {
      const status = request.url?.startsWith(PREFIX) ? setup.intercept?.() : 404;
      if (status === 0) request.socket.destroy();
      else if (status === undefined) void handler(request, response);
      else response.writeHead(status, { location: '/login' }).end();
    },
    (origin) => withPage(origin + PREFIX, use, setup.expected),
  ).finally(() => handler.close());
}

const link = (page: Page, name: string | RegExp) =>
  page.getByRole('link', { name, exact: typeof name === 'string' });
const see = (page: Page, text: string | RegExp) => page.getByText(text).first().waitFor();
const visit = (page: Page, view: string) => page.goto(`${page.url().split('#')[0]}#/${view}`);

async function withFailedJobs(name: string, ...ids: string[]): Promise<Queue<unknown>> {
  const queue = open<unknown>({ attempts: 2, backoff: { baseMs: 0 } }, name).on('failed', ignore);
  const worker = queue.process(() =>
    Promise.reject(new Error('The mailbox is full', { cause: new Error(MARKUP) })),
  );
  await queue.sendBatch(ids.map((id) => ({ id, name: id.split('-')[0], key: 'ada', value: { to: id } })));
  await queue.idle();
  await worker.close();
  return queue;
}

inBrowser('an empty console says what to do first', () =>
  withConsole(cluster, async (page) => {
    await see(page, 'Send your first job');
    await checkLooks(page, 'empty');
  }),
);

inBrowser('the headline leads to failed jobs, which can be read, retried, edited and removed', async () => {
  const queue = await withFailedJobs('emails', 'welcome-1', 'welcome-2', 'invoice-1', 'invoice-2', MARKUP);
  await withConsole(queue, async (page) => {
    await see(page, '1 thing needs attention');
    await checkLooks(page, 'overview');
    await link(page, 'emails has 5 failed jobs.').click();
    const job = page.getByRole('region', { name: 'Jobs' }).getByRole('link', { name: MARKUP });
    await job.waitFor();
    await checkLooks(page, 'failed-jobs');
    await job.click();
    await page.reload();
    await see(page, `Caused by Error: ${MARKUP}`);
    await see(page, `The mailbox is full: ${MARKUP}`);
    await checkLooks(page, 'failed-job');
    assert.is(await page.locator('img').count(), 0);
    await act(page, 'Edit and send again', { Value: '{"to":"bob"}' });
    await see(page, 'waiting');
    const [copy] = await queue.list({ state: 'waiting' });
    assert.equal([copy.value, copy.key], [{ to: 'bob' }, 'ada']);
    await page.getByRole('heading', { name: `Job ${copy.id}` }).waitFor();
    await see(page, 'Sent a new job.');
    await act(page, 'Cancel job', {});
    await act(page, 'Remove', {});
    await see(page, 'There is no such job');
    await visit(page, 'queues/emails?state=failed');
    await page.getByLabel('Name').fill('invoice');
    await page.getByRole('button', { name: 'Find' }).click();
    await link(page, 'welcome-1').waitFor({ state: 'hidden' });
    await act(page, 'Retry all', {});
    assert.equal(await countsOf(queue), { failed: 3, waiting: 2 });
    await page.getByLabel('Exact id').fill('welcome-1');
    await page.keyboard.press('Enter');
    await page.getByRole('heading', { name: 'Job welcome-1' }).waitFor();
    assert.is(await page.locator('.toast p').count(), 0, 'the message about other jobs is gone');
    await act(page, 'Retry');
    await untilState(queue, 'welcome-1', 'waiting');
    await visit(page, 'queues/emails?state=failed');
    await act(page, 'Remove all', {});
    await link(page, /^waiting/).click();
    await visit(page, '');
    await link(page, 'emails has no workers for its 3 waiting jobs.').click();
    await act(page, 'Cancel all', {});
    assert.equal(await countsOf(queue), { cancelled: 3 });
  });
});

inBrowser('the second click of a double click does not retry a job that has just failed again', async () => {
  const queue = await withFailedJobs('twice', 'a');
  await withConsole(queue, async (page) => {
    await visit(page, 'queues/twice/a');
    await page.getByRole('button', { name: 'Retry' }).waitFor();
    const requests = await page.evaluate(`(() => {
      const [original, retry] = [fetch, [...document.querySelectorAll('button')].find((each) => each.textContent === 'Retry')];
      let requests = 0;
      window.fetch = (...given) => (requests++, original(...given));
      retry.dispatchEvent(new MouseEvent('click', { detail: 2 }));
      return requests;
    })()`);
    assert.is(requests, 0);
  });
});

inBrowser('one cause, or selected jobs, can be retried', async () => {
  const queue = open<string>({ attempts: 1 }, 'mails').on('failed', ignore);
  const worker = queue.process(({ value }) =>
    Promise.reject(new Error('Could not send the mail', { cause: new Error(value.replace('-', ' ')) })),
  );
  await queue.sendBatch(named('full-1', 'full-2', 'full-3', 'refused-1', 'refused-2'));
  await queue.idle();
  await worker.close();
  const idsIn = async (state: 'waiting' | 'failed') =>
    (await queue.list({ state })).map(({ id }) => id).sort();
  await withConsole(queue, async (page) => {
    await visit(page, 'queues/mails');
    await see(page, 'Could not send the mail: refused 2');
    await link(page, 'full …').click();
    await link(page, 'refused-1').waitFor({ state: 'hidden' });
    for (const id of ['full-1', 'full-3']) await page.getByLabel(`Select ${id}`).check();
    await checkLooks(page, 'cause');
    await act(page, 'Retry selected', {});
    assert.equal(await idsIn('waiting'), ['full-1', 'full-3']);
    await page.getByRole('button', { name: 'Retry all…' }).waitFor();
    await act(page.getByRole('row', { name: /^refused …/ }), 'Retry', {});
    assert.equal(await idsIn('failed'), ['full-2']);
  });
});

inBrowser(
  'selected jobs are retried in the order in which they failed, however they were selected',
  async () => {
    const queue = await withFailedJobs('ordered', 'a', 'b', 'c');
    await withConsole(queue, async (page) => {
      await visit(page, 'queues/ordered?state=failed');
      for (const id of 'bac') await page.getByLabel(`Select ${id}`).check();
      await act(page, 'Retry selected', {});
      assert.equal(
        (await queue.list({ state: 'waiting' })).map(({ id }) => id),
        ['a', 'b', 'c'],
      );
    });
  },
);

inBrowser('the page says if it has counted only a part of the failed jobs', async () => {
  await withConsole(await withFailedJobs('many', 'a'), async (page) => {
    const causes = [{ pattern: 'full', text: 'full', count: 9_000 }];
    const json = { causes, searched: 10_000, isPartial: true };
    await page.route(/call=causes/, (route: Route) => route.fulfill({ json }));
    await visit(page, 'queues/many');
    for (const text of ['at least 9,000', 'Other causes: 1,000 jobs', 'newest 10,000']) await see(page, text);
  });
});

inBrowser('a queue shows its limits and readable times, and on a phone its failed jobs first', async () => {
  const queue = await withFailedJobs('limited', 'a');
  await queue.configure({ limit: { running: 32, perKey: { rate: { jobs: 10, perMs: 60_000 } } } });
  await queue.schedule('often', { everyMs: 900_000 }, 'b');
  await queue.schedule('yearly', { cron: '0 3 1 1 *', timeZone: 'UTC' }, 'c');
  await withConsole(queue, async (page) => {
    await page.setViewportSize({ width: 360, height: 640 });
    const topOf = async (text: string) => Number((await page.getByText(text).first().boundingBox())?.y);
    await link(page, 'limited').click();
    for (const text of ['32 running', '10 per 1 min', 'every 15 min', /\d{4}-01-01 08:30:00 UTC\+5:30/])
      await see(page, text);
    assert.ok((await topOf('Failed jobs by cause')) < (await topOf('Per second')));
    await checkLooks(page, 'queue');
  });
});

inBrowser('a job says why it waits, who runs it, and where it has failed', async () => {
  const [letters, held] = [open({ orderBy: 'key' }, 'letters'), new HeldJobs()];
  await letters.ready();
  await open({ deadLetter: 'letters' }, 'invoices').ready();
  const invoices = await withFailedJobs('invoices', 'invoice-1', 'invoice-2');
  await until('the letters have arrived', async () => (await letters.list()).length === 2);
  const [first, second] = await letters.list();
  letters.process(held.handler, { name: 'support' });
  await held.started(1);
  await withConsole([letters, invoices], async (page) => {
    await visit(page, `queues/letters/${second.id}`);
    for (const text of ['An earlier job of its key', 'Errors in invoices', 'The mailbox is full'])
      await see(page, text);
    await checkLooks(page, 'waiting-letter');
    await link(page, `letters / ${first.id}`).click();
    await see(page, `support, in ${process.pid}@`);
    await checkLooks(page, 'running-letter');
    await link(page, `invoices / ${first.origin?.id}`).click();
    await page.getByRole('heading', { name: `Job ${first.origin?.id}` }).waitFor();
  });
});

inBrowser('on a phone, a list has 20 jobs, and targets for a finger', async () => {
  const queue = await withFailedJobs('phone', ...Array.from({ length: 21 }, (_, n) => `a-${n}`));
  await withConsole(queue, async (page) => {
    await page.setViewportSize({ width: 360, height: 640 });
    await visit(page, 'queues/phone?state=failed');
    await link(page, 'a-20').waitFor();
    const small = `[...document.querySelectorAll('.jobs :is(a, button, input)')]
      .filter((each) => (each.closest('label') ?? each).offsetHeight < 44 || (each.closest('label') ?? each).offsetWidth < 44)
      .map((each) => each.outerHTML)`;
    assert.equal(await page.evaluate(small), []);
    assert.is(await page.getByRole('checkbox').count(), 20);
    await link(page, 'Next page').click();
    await link(page, 'a-0').waitFor();
  });
});

inBrowser('a workflow shows its steps, links to its children, and takes signals', async () => {
  const [orders, printing] = [open<object>({}, 'orders'), open<string>({}, 'printing')];
  printing.process(({ value }) => `label for ${value}`);
  orders.process(async (job) => {
    await job.step('charge', () => ({ receipt: 4711 }));
    await Promise.all(['teapot', 'cups'].map((item) => job.call(`label ${item}`, printing, item)));
    await job.progress({ percent: 60 });
    const approval = await job.waitFor('approval', { timeoutMs: 24 * HOUR });
    await job.sleep('before the reminder', 24 * HOUR);
    return approval;
  });
  await orders.sendBatch(
    ['a', 'b', 'c'].map((id) => ({ id, name: 'checkout', value: { items: ['teapot', 'cups'] } })),
  );
  const allWaitFor = (step: string) =>
    until(`all wait for ${step}`, async () =>
      (await orders.list()).every(
        ({ state, steps }) => state === 'completed' || (state === 'suspended' && steps.at(-1)?.name === step),
      ),
    );
  await allWaitFor('approval');
  await withConsole([orders, printing], async (page) => {
    await visit(page, 'queues/orders/a');
    await see(page, 'Times out in');
    await checkLooks(page, 'workflow');
    await link(page, /^printing \//)
      .first()
      .click();
    await link(page, 'orders / a').click();
    await act(page, 'Signal', { Body: '"by ada"' });
    await see(page, 'Ends in');
    await untilState(orders, 'a', 'suspended');
    await act(page, 'Run now', {});
    assert.is(await orders.result('a'), 'by ada');
    await visit(page, 'queues/orders?state=suspended');
    await see(page, 'Waits for the signal approval');
    await act(page, 'Signal all', { Name: 'approval', Body: '2' });
    await allWaitFor('before the reminder');
    await act(page, 'Run all now', {});
    assert.equal(await Promise.all([orders.result('b'), orders.result('c')]), [2, 2]);
  });
});

inBrowser('the keyboard alone pauses a queue, pages through its jobs, and removes a schedule', async () => {
  const queue = open({}, 'reports');
  await queue.sendBatch(
    named(...Array.from({ length: 51 }, (_, n) => `job ${n}`)).map((job) => ({ ...job, delayMs: HOUR })),
  );
  await queue.schedule('nightly', { cron: '0 3 1 1 *', timeZone: 'UTC' }, 'all');
  await withConsole(queue, async (page) => {
    const press = async (text: string): Promise<void> => {
      await see(page, text);
      const hasFocus = () => page.evaluate(`document.activeElement.textContent === ${JSON.stringify(text)}`);
      await until(
        `${text} has the focus`,
        async () => Boolean(await page.keyboard.press('Tab').then(hasFocus)),
        60_000,
      );
      await page.keyboard.press('Enter');
    };
    await press('reports');
    await press('Pause');
    await see(page, 'Resume');
    assert.ok((await queue.stats()).isPaused);
    await press('Next page');
    await link(page, 'job 50').waitFor({ state: 'hidden' });
    await press('Unschedule…');
    await page.getByRole('dialog').waitFor();
    await checkLooks(page, 'dialog');
    await page.keyboard.press('Escape');
    assert.is((await queue.schedules()).length, 1);
    await page.locator('dialog').waitFor({ state: 'detached' });
    await page.keyboard.press('Enter');
    await page.getByRole('dialog').waitFor();
    await press('Unschedule');
    await see(page, 'Removed the schedule');
    assert.equal(await queue.schedules(), []);
    await press('job 0');
    await press('Run now');
    await untilState(queue, 'job 0', 'waiting');
  });
});

inBrowser('a viewer gets no buttons, and large and binary values are shown in part', async () => {
  const value = { encode: (bytes: Buffer) => bytes, decode: (bytes: Buffer | null) => bytes as Buffer };
  const queue = open<Buffer>({ value }, 'files');
  await queue.send(Buffer.alloc(1_000_000, 0xff), { id: 'binary' });
  await withConsole(
    queue,
    async (page) => {
      await visit(page, 'queues/files/binary');
      await see(page, 'Binary data');
      await see(page, 'only the beginning of 1 MB');
      assert.is(await page.getByRole('button').count(), 0);
    },
    { options: {} },
  );
});

inBrowser('the page says when its login has expired or its server is gone, and recovers', async () => {
  const queue = open({}, 'outages');
  let status: number | undefined;
  await withConsole(
    queue,
    async (page) => {
      await link(page, 'outages').waitFor();
      for (const [answer, text] of [
        [302, 'Your login has expired'],
        [0, 'The server is not responding'],
      ] as const) {
        status = answer;
        await see(page, text);
      }
      status = undefined;
      await page.getByRole('alert').waitFor({ state: 'hidden' });
    },
    { intercept: () => status, expected: /ERR_EMPTY_RESPONSE|ERR_CONNECTION_RESET/ },
  );
});

test.run();
