// time limit: 300 s
// real threads
// mostly waits: the page polls every few seconds
// The views of topics, groups, replication and brokers.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ConsoleOptions, createConsole } from '../../src/console/index.ts';
import { Cluster, connect } from '../../src/index.ts';
import { withSharing } from '../cluster/processes/process-fixtures.ts';
import { SILENT, shareCluster } from '../queue/api-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { act, checkLooks, inBrowser, withPage, withServer } from './browser.ts';
import type { Locator, Page } from './packages.ts';

const MARKUP = '<img src=x onerror="alert(1)">/?#%';
const TIMEOUT_MS = 60_000;
const { cluster, open } = await shareCluster({
  brokers: 3,
  racks: ['north', 'east', 'west'],
  listen: { port: 0 },
  config: { 'broker.session.timeout.ms': TIMEOUT_MS },
});
const producer = cluster.producer();

async function withConsole(
  source: Parameters<typeof createConsole>[0],
  view: string,
  use: (page: Page) => Promise<void>,
  { expected, ...options }: ConsoleOptions & { expected?: RegExp } = {},
) {
  const handler = createConsole(source, { role: 'administer', logger: SILENT, ...options });
  await withServer(handler, (origin) => withPage(`${origin}/admin#/${view}`, use, expected)).finally(() =>
    handler.close(),
  );
}

const link = (page: Page, name: string) => page.getByRole('link', { name, exact: true });
const see = (page: Page, text: string | RegExp) => page.getByText(text).first().waitFor();
const region = (page: Page, name: string) => page.getByRole('region', { name, exact: true });
const broker = (id: number) => cluster.status().brokers[id - 1];
const fill = (topic: string, length: number) =>
  Promise.all(
    Array.from({ length }, (_, n) =>
      producer.send(topic, { partition: n % 3, key: `customer-${n % 40}`, value: `{"order":${n}}` }),
    ),
  );

inBrowser('records can be searched, read, followed and produced, until their topic is deleted', async () => {
  await open({}, 'emails').send('a');
  await cluster.admin.createTopic('sales', { partitions: 3, config: { 'max.message.bytes': 2_050_000 } });
  await producer.send('sales', { partition: 0, value: Buffer.alloc(2_000_000, 0xff) });
  await fill('sales', 80);
  const use = async (page: Page): Promise<void> => {
    await link(page, 'sales').waitFor();
    assert.is(await link(page, 'emails').count(), 0);
    await checkLooks(page, 'topics');
    await link(page, 'sales').click();
    await see(page, '50 shown of 50 records');
    await checkLooks(page, 'topic');
    await act(page, 'Search further');
    await link(page, '0 / 0').click();
    await see(page, 'only the beginning of 2 MB');
    await link(page, 'sales').click();
    await page.getByLabel('Key').fill('customer-7');
    await act(page, 'Search');
    await see(page, '2 shown of 81 records');
    await act(page, 'Follow live');
    await act(page, 'Produce', { Key: 'customer-7', Value: MARKUP, Headers: 'trace: a: b', Partition: '2' });
    await link(page, '2 / 26').click();
    await see(page, 'Header trace');
    await checkLooks(page, 'record');
    assert.is(await page.locator('img').count(), 0);
    const [{ value, headers }] = (await cluster.read('sales', { partition: 2, offset: 26 })).records;
    assert.equal([String(value), headers.join()], [MARKUP, 'trace,a: b']);
    await link(page, 'sales').click();
    await see(page, '50 shown');
    await cluster.admin.deleteTopic('sales');
    await page.getByRole('alert').getByText('does not exist').first().waitFor();
    await region(page, 'Records').waitFor({ state: 'hidden' });
  };
  await withConsole(cluster, 'topics', use, { expected: /404/ });
});

inBrowser('a group shows its lag before its first commit, and is reset after a preview', async () => {
  await cluster.admin.createTopic('orders', { partitions: 3 });
  await fill('orders', 30);
  const consumer = cluster.consumer({ group: MARKUP, topics: 'orders', commitEveryMs: 600_000 });
  let release = (): void => undefined;
  const held = new Promise<void>((resolve) => {
    release = resolve;
  });
  let handled = 0;
  const running = consumer.run(() => held.then(() => void handled++));
  const offsets = async () =>
    (await cluster.admin.describeGroup(MARKUP)).partitions.map(({ offset }) => offset);
  await withConsole(cluster, '', async (page) => {
    await region(page, 'Groups').getByText('nothing committed 30').waitFor();
    await checkLooks(page, 'cluster-overview');
    await link(page, 'groups').click();
    await page.getByLabel('Name').fill('IMG');
    await act(page, 'Filter');
    await link(page, MARKUP).click();
    await act(page, 'Preview');
    await see(page, 'Close its consumers first');
    release();
    await until('all is handled', () => handled === 30, TIMEOUT_MS);
    await consumer.close();
    await running;
    await see(page, /^empty$/);
    await region(page, 'Preview').waitFor({ state: 'hidden' });
    await page.getByLabel('Resume at').selectOption('A shift');
    await page.getByLabel('Records').fill('-4');
    await act(page, 'Preview');
    await see(page, 'read 12 records again and skip 0');
    await page.getByRole('button', { name: 'Reset…' }).waitFor();
    await checkLooks(page, 'group');
    assert.equal(await offsets(), [10, 10, 10]);
    await act(page, 'Reset', {});
    assert.equal(await offsets(), [6, 6, 6]);
  }).finally(release);
});

inBrowser('a failover shows in the headline, on the timeline and in the replicas', async () => {
  await cluster.admin.createTopic('payments', { partitions: 3 });
  await fill('payments', 300);
  const use = async (page: Page): Promise<void> => {
    const card = region(page, 'Broker 2');
    await card.getByText('east').waitFor();
    await act(card, 'Kill', {});
    await fill('payments', 120);
    await see(page, /Broker \d was elected leader of/);
    await see(page, 'Broker 2 left the ISR of');
    await checkLooks(page, 'brokers-failover');
    await link(page, 'overview').click();
    await page.getByRole('link', { name: /^Broker 2 / }).waitFor();
    await page.getByRole('link', { name: /^\d+ partitions have replicas that are not in sync/ }).click();
    await page.getByLabel('Topic', { exact: true }).fill('pay');
    await act(page, 'Filter');
    await link(page, 'emails-0').waitFor({ state: 'hidden' });
    await see(page, /^40 behind$/);
    await checkLooks(page, 'replication-failover');
    await link(page, 'payments-1').click();
    await see(page, 'Broker 2 left the ISR of payments-1');
    await see(page, 'broker 2 40');
    await checkLooks(page, 'partition-failover');
    await link(page, 'brokers').click();
    await act(card, 'Start');
    await see(page, 'Broker 2 joined the ISR of');
    await see(page, 'Broker 2 is running');
    const bands = page.locator('.track').nth(1).locator('i');
    const tones = await Promise.all((await bands.all()).map((band: Locator) => band.getAttribute('class')));
    assert.equal(tones, ['good', 'bad', 'good', 'unknown'], 'the outage stays down');
    await checkLooks(page, 'brokers-restart');
    await act(card, 'Pause', {});
    assert.ok(broker(2).isPaused);
    await act(card, 'Resume');
    await act(card, 'Isolate', {});
    assert.equal([broker(2).isPaused, broker(2).isIsolated], [undefined, true]);
    await act(card, 'Reconnect');
    await until('it is back', () => !broker(2).isIsolated && broker(2).state === 'running', TIMEOUT_MS);
  };
  await withConsole(cluster, 'brokers', use, { faults: true });
});

inBrowser('a killed broker is not labelled as the controller, although it has the sole voter', async () => {
  const single = await Cluster.start({ brokers: 1, durability: 'memory', logger: SILENT });
  const use = async (page: Page): Promise<void> => {
    const card = region(page, 'Broker 1');
    await card.getByText('controller').waitFor();
    await act(card, 'Kill', {});
    await card.getByRole('button', { name: 'Start' }).waitFor();
    assert.is(await card.getByText('controller').count(), 0);
  };
  await withConsole(single, 'brokers', use, { faults: true }).finally(() => single.close());
});

inBrowser('over TCP, a broker is stopped and started, and the page says what it cannot tell', async () => {
  const client = await connect({ brokers: cluster.addresses });
  const use = async (page: Page): Promise<void> => {
    const card = region(page, 'Broker 3');
    await see(page, 'do not report their processes');
    await card.getByText('west').waitFor();
    assert.is(await page.getByRole('button', { name: 'Kill' }).count(), 0);
    await act(card, 'Stop', {});
    assert.is(broker(3).state, 'closed');
    await see(page, 'Broker 3 left the ISR of');
    await act(card, 'Start');
    await until('it runs', () => broker(3).state === 'running', TIMEOUT_MS);
    await page.goto(page.url().replace('brokers', 'topics/payments'));
    await see(page, '50 shown');
    await see(page, 'do not report how far each replica is');
  };
  await withConsole(client, 'brokers', use, { faults: true }).finally(() => client.close());
});

inBrowser('a connected process warns of stopping the only broker, and says when its host is gone', () =>
  withSharing(async ({ open }) => {
    const host = await open({ host: { brokers: 1 } });
    const client = await open({ host: false });
    const use = async (page: Page): Promise<void> => {
      await region(page, 'Processes').getByText('connected').waitFor();
      await page.getByRole('button', { name: 'Stop…' }).click();
      await see(page, 'This is the only broker');
      await act(page, 'Go back');
      await link(page, 'overview').click();
      await host.close();
      await page.getByRole('link', { name: /The cluster is not responding|host/ }).waitFor();
      await open();
      await see(page, 'Nothing needs attention');
    };
    await withConsole(client, 'brokers', use);
  }),
);

test.run();
