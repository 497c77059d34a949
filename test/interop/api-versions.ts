// What brokers offer in their ApiVersions response, and whether the recorded response is still Apache Kafka's.
import * as assert from 'uvu/assert';
import { apiVersions } from '../../src/kafka/protocol/cluster.ts';
import { readVectors } from '../rpc/protocol/wire-fixtures.ts';
import { WireClient } from '../threads/wire-client.ts';
import type { Checks } from './checks.ts';
import { findReferenceKafka, REFERENCE_VERSION } from './kafka-tools.ts';
import { startKafka } from './servers.ts';

interface OfferedApi {
  readonly apiKey: number;
  readonly minVersion: number;
  readonly maxVersion: number;
}

export interface Offer<Api = OfferedApi> {
  readonly apis: readonly Api[];
  /** Maps each finalized feature to its level. */
  readonly features: Readonly<Record<string, number>>;
}

export function recordedOffer(): Offer<OfferedApi & { readonly name: string }> {
  return readVectors(`api-versions-${REFERENCE_VERSION}.json`);
}

export async function offerOf(address: string): Promise<Offer> {
  const client = await WireClient.connect(address);
  try {
    // Apache Kafka rejects a request without these.
    const software = { clientSoftwareName: 'test', clientSoftwareVersion: '1' };
    const { errorCode, apiKeys, finalizedFeatures } = await client.ask(apiVersions, 4, software);
    assert.is(errorCode, 0);
    return {
      apis: apiKeys.toSorted((one, other) => one.apiKey - other.apiKey),
      features: Object.fromEntries(
        finalizedFeatures.map(({ name, maxVersionLevel }) => [name, maxVersionLevel]),
      ),
    };
  } finally {
    await client.close();
  }
}

export async function apiVersionChecks(checks: Checks, print: (line: string) => void): Promise<void> {
  const name = `Apache Kafka ${REFERENCE_VERSION} responds to ApiVersions as test/vectors/wire has recorded`;
  const found = await findReferenceKafka(print);
  if (typeof found === 'string') return checks.skip(name, found);
  await checks.check(name, async () => {
    const kafka = await startKafka(found.jars);
    try {
      const { apis, features } = await offerOf(kafka.url.split(',')[0]);
      const recorded = recordedOffer();
      const lineOf = (api: OfferedApi): string => `${api.apiKey}: ${api.minVersion} to ${api.maxVersion}`;
      assert.equal([features, ...apis.map(lineOf)], [recorded.features, ...recorded.apis.map(lineOf)]);
    } finally {
      await kafka.stop();
    }
  });
}
