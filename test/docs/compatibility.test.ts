// Compares the differences in src/docs/kafka/compatibility.md with the ApiVersions responses of a real broker and of
// Apache Kafka. `npm run interop` keeps the recorded response of Apache Kafka true.
// real threads
import { readdirSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Api } from '../../src/rpc/protocol/schema/message.ts';
import { type Offer, offerOf, recordedOffer } from '../interop/api-versions.ts';
import { withCluster } from '../threads/fixtures.ts';
import { readPage, tableOf } from '../tools/examples.ts';

const page = readPage('kafka/compatibility.md');
const kafka = recordedOffer();
let ours: Offer;

test.before(() =>
  withCluster({ brokers: 1, listen: { port: 0 } }, async ({ addresses }) => {
    ours = await offerOf(addresses[0]);
  }),
);

/** Maps the key of each API that a subject declares to its name. */
async function declaredNames(): Promise<Map<number, string>> {
  const source = new URL('../../src/', import.meta.url);
  const names = new Map<number, string>();
  for (const path of readdirSync(source, { recursive: true, encoding: 'utf8' })) {
    if (!/\bprotocol\b[\\/].*\.js$/.test(path)) continue;
    for (const value of Object.values<Partial<Api>>(await import(new URL(path, source).href)))
      if (typeof value.key === 'number' && value.name !== undefined) names.set(value.key, value.name);
  }
  return names;
}

function versions(from: number, to: number): string {
  return from === to ? `version ${from}` : `versions ${from} to ${to}`;
}

test('the page lists each API that differs from Apache Kafka, and no other', async () => {
  const found: string[] = [];
  for (const { name, apiKey, minVersion, maxVersion } of kafka.apis) {
    const our = ours.apis.find((each) => each.apiKey === apiKey);
    if (our === undefined) {
      found.push(`${name}: missing`);
      continue;
    }
    if (our.minVersion !== minVersion) found.push(`${name}: from version ${our.minVersion}`);
    if (our.maxVersion < maxVersion) found.push(`${name}: lacks ${versions(our.maxVersion + 1, maxVersion)}`);
    if (our.maxVersion > maxVersion) found.push(`${name}: adds ${versions(maxVersion + 1, our.maxVersion)}`);
  }
  const names = await declaredNames();
  for (const { apiKey } of ours.apis)
    if (!kafka.apis.some((each) => each.apiKey === apiKey))
      found.push(`${names.get(apiKey) ?? apiKey}: only in Tidemark`);
  const documented = tableOf(page, 'API').flatMap(([apis, difference]) =>
    apis.split(', ').map((name) => `${name}: ${difference}`),
  );
  assert.equal(documented.sort(), found.sort());
});

test('the page lists each feature whose level differs from Apache Kafka, and no other', () => {
  const found = Object.keys({ ...ours.features, ...kafka.features })
    .map((name) => [name, ...[ours, kafka].map(({ features }) => `${features[name] ?? '-'}`)])
    .filter(([, our, their]) => our !== their);
  const documented = tableOf(page, 'feature flag').map((row) => row.slice(0, 3));
  assert.equal(documented.sort(), found.sort());
});

test('each difference has a reason', () => {
  const rows = [...tableOf(page, 'API'), ...tableOf(page, 'feature flag')];
  assert.equal(
    rows.filter((row) => !row.at(-1)?.endsWith('.')),
    [],
  );
});

test.run();
