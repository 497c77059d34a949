import { TidemarkError } from '../engine/common/errors.ts';
import { addMetric, checkRegistry, type MetricRegistry } from '../engine/common/observers.ts';
import type { ClusterReader, Labels } from './cluster-reader.ts';
import { metricFamilies } from './metric-families.ts';
import { RecentCounts } from './recent-counts.ts';

/** The Content-Type of metricsText(). */
export const METRICS_CONTENT_TYPE = 'text/plain; version=0.0.4; charset=utf-8';

/** With frequent scrapes, percentiles cover the last one or two periods of this length. */
const RECENT_MS = 60_000;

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
  readonly #removeMetrics: (() => void)[] = [];

  /** Adds the metrics to `registry`, which collects their values whenever it is scraped. */
  constructor(reader: ClusterReader, registry: MetricRegistry | undefined) {
    this.#reader = reader;
    if (registry === undefined) return;
    // The registry collects all metrics in one tick, so they share one reading.
    this.#removeMetrics = metricFamilies.map((family) =>
      addMetric(registry, family, async () => family.samples(await reader.read(), this.#recent)),
    );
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
    for (const remove of this.#removeMetrics) remove();
  }
}

/**
 * Validates a cluster's metric registry. Queues may share the registry, but a second cluster may not, because both
 * clusters would report the same series.
 */
export function checkClusterRegistry(option: unknown): MetricRegistry | undefined {
  const registry = checkRegistry(option, metricFamilies);
  if (registry?.getSingleMetric('kafka_brokers') === undefined) return registry;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    'The registry already has the metrics of a cluster. Give each cluster a registry of its own.',
  );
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
