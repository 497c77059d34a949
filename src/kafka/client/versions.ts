import { TidemarkError } from '../../engine/common/errors.ts';
import type { RequestType } from '../../engine/shared/client-requests.ts';
import { findCoordinator, offsetFetch } from '../../groups/protocol/groups.ts';
import { fetch, produce } from '../protocol/records.ts';
import { metadata } from '../protocol/topics.ts';
import type { BrokerAddress } from './address.ts';

interface Range {
  readonly minVersion: number;
  readonly maxVersion: number;
}

/** The versions that a broker supports, by API key. */
export type SupportedVersions = ReadonlyMap<number, Range>;

/** Tidemark's own requests have keys from this number on. Kafka's protocol does not use these. */
const TIDEMARK_KEYS_FROM = 10_000;

/** The oldest version of Apache Kafka that this client can use at all. */
const OLDEST_KAFKA = '3.0';

/** The versions that this client can use, for the APIs where it cannot use all declared versions. */
const USABLE = new Map<RequestType<never, unknown>, Partial<Range>>([
  [fetch, { minVersion: 4 }],
  // After version 12, Produce identifies topics by id, but this client sends names.
  [produce, { minVersion: 3, maxVersion: 12 }],
  // Before version 10, Metadata has no topic ids.
  [metadata, { minVersion: 10 }],
  // Earlier versions of these two APIs take a single group instead of a list.
  [offsetFetch, { minVersion: 8 }],
  [findCoordinator, { minVersion: 4 }],
]);

/**
 * Returns the newest version that the broker, this client and the caller support. Throws if there is none.
 */
export function versionFor(
  api: RequestType<never, unknown>,
  newest: number | undefined,
  served: Range | undefined,
  { name }: BrokerAddress,
): number {
  const { minVersion = api.minVersion, maxVersion = api.maxVersion } = USABLE.get(api) ?? {};
  const version = Math.min(maxVersion, newest ?? maxVersion, served?.maxVersion ?? -1);
  if (served !== undefined && version >= minVersion && version >= served.minVersion) return version;
  if (api.key >= TIDEMARK_KEYS_FROM)
    throw new TidemarkError(
      'UNSUPPORTED',
      `The broker at ${name} does not know ${api.name}: only brokers of Tidemark do.`,
    );
  const range =
    served === undefined ? 'not at all' : `in versions ${served.minVersion} to ${served.maxVersion}`;
  throw new TidemarkError(
    'UNSUPPORTED',
    `The broker at ${name} serves ${api.name} ${range}, and this client needs version ${minVersion} or later. Apache Kafka has it since ${OLDEST_KAFKA}.`,
  );
}
