import { clusterProperties } from './cluster-config.ts';
import { bounded, type PropertyValues, topicProperties } from './config.ts';
import { topicNameOf } from './kafka-settings.ts';

/** Hints that tell the user what Tidemark does instead of an ignored Kafka setting. The first matching pattern wins. */
const HINTS: readonly (readonly [RegExp, string])[] = [
  [
    /^flush\./,
    "With durability 'os', writes are synced within a second. To sync before each acknowledgement, use durability 'fsync'.",
  ],
  [/(^|\.)ssl\./, 'Connections are encrypted only with listen.tls, or --tls or --cert.'],
  [
    /(^|\.)sasl\.|^delegation\.|^principal\.|^security\./,
    'Clients need no login unless you set listen.users, or --users.',
  ],
  [
    /listener|^controller\.quorum\.(voters|bootstrap)/,
    'Use listen, or --port, --host and --advertise. Clients need no encryption and no login, unless you add listen.tls and listen.users, or --tls and --users.',
  ],
  [
    /^authorizer\.|\.policy\.class\./,
    'No Java class runs. ACLs always apply, and deny by default only with allow.everyone.if.no.acl.found=false.',
  ],
  [/log\.dirs?$/, 'Without dataDir, all records are deleted when the cluster stops.'],
  [/^(node\.id|broker\.id|broker\.rack|process\.roles)$/, 'The options of the cluster define its brokers.'],
  [/^compression\./, 'Batches are stored as the producer compressed them.'],
  [/^message\.timestamp\./, 'Old timestamps are accepted. To replace them, use message.timestamp.type.'],
  [/^log\.cleaner\./, 'Compaction always runs for topics whose cleanup.policy asks for it.'],
  [/^(log\.)?(remote|local)\./, 'There is no tiered storage. Use retention.ms and retention.bytes.'],
  [
    /\.throttled\./,
    'Only follower.replication.throttled.rate, set while the cluster runs, limits reassignments.',
  ],
  [
    /^replica\.fetch\.(min\.bytes|wait\.max\.ms)$/,
    'Followers that are in sync copy new records immediately. Followers that are catching up fetch whatever is available, without waiting.',
  ],
  [
    /^(max\.connection|max\.decompressed|connections?\.|socket\.request|queued\.|fetch\.max|(client\.)?quota\.)/,
    'Clients have fixed limits and no quotas. Use max.connections.per.ip and max.message.bytes.',
  ],
];

const properties = { ...topicProperties, ...clusterProperties };

export function isIgnored(name: string): boolean {
  return !Object.hasOwn(properties, topicNameOf(name));
}

/** Returns the hint for an ignored setting, or '' if the setting only tunes something that Tidemark does not have. */
export function hintFor(name: string): string {
  return HINTS.find(([pattern]) => pattern.test(topicNameOf(name)))?.[1] ?? '';
}

/** Warns about settings that Tidemark ignores or clamps. Each warning is given only once. */
export class SettingWarnings {
  readonly #warn: (message: string) => void;
  readonly #reported = new Set<string>();

  constructor(warn: (message: string) => void) {
    this.#warn = warn;
  }

  /**
   * Logs one line about all ignored or clamped settings in `values`, if there are new ones. `whyUnused` lets the caller
   * report a supported property as ignored too, by returning the reason.
   */
  report(values: PropertyValues, whyUnused?: (name: string) => string | undefined): void {
    const ignored = new Map<string, string[]>();
    const limited: string[] = [];
    const isNew = (key: string): boolean => !this.#reported.has(key) && Boolean(this.#reported.add(key));
    for (const [name, value] of Object.entries(values)) {
      const hint = isIgnored(name) ? hintFor(name) : whyUnused?.(name);
      if (hint !== undefined) {
        if (isNew(`${name} ${hint}`)) ignored.set(hint, [...(ignored.get(hint) ?? []), name]);
        continue;
      }
      const property = properties[topicNameOf(name) as keyof typeof properties];
      // Skip settings in hours or minutes, because the property's bounds are in milliseconds.
      if (property.kind !== 'whole number' || /\.(hours|minutes)$/.test(name)) continue;
      const effective = bounded(property, Number(value));
      if (effective !== Math.min(Number(value), Number.MAX_SAFE_INTEGER) && isNew(`${name} ${effective}`))
        limited.push(`${name}=${value} acts as ${effective}.`);
    }
    const groups = Array.from(ignored, ([hint, names]) => `Ignored: ${names.join(', ')}. ${hint}`.trim());
    const notes = [...groups, ...limited];
    if (notes.length > 0) this.#warn(`Some settings do not work as in Apache Kafka. ${notes.join(' ')}`);
  }
}
