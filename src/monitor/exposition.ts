import { argumentError, TidemarkError } from '../engine/common/errors.ts';
import type { ClusterReader, Labels } from './cluster-reader.ts';
import { metricFamilies } from './metric-families.ts';
import type { MetricFamily, Sample } from './metric-family.ts';
import { RecentCounts } from './recent-counts.ts';

/** The Content-Type of metricsText(). */
export const METRICS_CONTENT_TYPE = 'text/plain; version=0.0.4; charset=utf-8';

/** Percentiles cover the last one or two periods of this length. */
const RECENT_MS = 60_000;

/** The part of prom-client's registry that is used here. */
export interface MetricRegistry {
  registerMetric(metric: never): void;
  getSingleMetric(name: string): unknown;
  removeSingleMetric(name: string): void;
}

/**
 * Exposes the metrics of a cluster as text, and through prom-client registries.
 *
 * @internal
 */
export class Exposition {
  readonly #reader: ClusterReader;
  readonly #recent = new RecentCounts(RECENT_MS);
  /**
   * Caches the text of each label set. Partitions have the same labels in several metrics, and in each
   * scrape.
   */
  readonly #labelTexts = new WeakMap<Labels, string>();
  readonly #registry: MetricRegistry | undefined;

  /** Adds the metrics to `registry`, which collects their values whenever it is scraped. */
  constructor(reader: ClusterReader, registry: MetricRegistry | undefined) {
    this.#reader = reader;
    this.#registry = registry;
    for (const family of metricFamilies) registry?.registerMetric(this.#toRegistryMetric(family) as never);
  }

  async text(): Promise<string> {
    const reading = await this.#reader.read();
    const lines: string[] = [];
    for (const { name, type, help, samples } of metricFamilies) {
      lines.push(`# HELP ${name} ${help}`, `# TYPE ${name} ${type}`);
      for (const { labels, value, metricName = name } of samples(reading, this.#recent)) {
        lines.push(`${metricName}${this.#textOf(labels)} ${value}`);
      }
    }
    return `${lines.join('\n')}\n`;
  }

  #textOf(labels: Labels): string {
    let text = this.#labelTexts.get(labels);
    if (text === undefined) {
      text = textOf(labels);
      this.#labelTexts.set(labels, text);
    }
    return text;
  }

  close(): void {
    for (const { name } of metricFamilies) this.#registry?.removeSingleMetric(name);
  }

  /**
   * Returns a metric in the form that a registry expects. The registry collects all metrics in one tick, so
   * they share one reading.
   */
  #toRegistryMetric({ name, type, help, samples }: MetricFamily) {
    const values = async (): Promise<readonly Sample[]> => samples(await this.#reader.read(), this.#recent);
    return {
      // The registry changes the name for OpenMetrics.
      name,
      help,
      type,
      aggregator: 'sum',
      async get() {
        return { name: this.name, help, type, aggregator: this.aggregator, values: await values() };
      },
      reset: () => undefined,
    };
  }
}

/** Checks the registry. Call this before anything starts that would have to be stopped again. */
export function checkRegistry(registry: unknown): MetricRegistry | undefined {
  if (registry === undefined) return undefined;
  if (!isRegistry(registry))
    throw argumentError('registry must be a Registry of prom-client, such as its `register`', registry);
  const taken = metricFamilies.find(({ name }) => registry.getSingleMetric(name) !== undefined);
  if (taken === undefined) return registry;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `The registry already has a metric '${taken.name}'. Give each cluster a registry of its own, and join them with Registry.merge().`,
  );
}

function isRegistry(registry: unknown): registry is MetricRegistry {
  const { registerMetric, getSingleMetric, removeSingleMetric } = (registry ?? {}) as Partial<MetricRegistry>;
  return [registerMetric, getSingleMetric, removeSingleMetric].every((each) => typeof each === 'function');
}

function textOf(labels: Labels): string {
  const texts = Object.entries(labels).map(([name, value]) => `${name}="${escapeLabelValue(value)}"`);
  return texts.length === 0 ? '' : `{${texts.join(',')}}`;
}

/** Escapes a label's value, because groups may have any name. */
function escapeLabelValue(value: string): string {
  return /[\\"\n]/.test(value)
    ? value.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n')
    : value;
}
