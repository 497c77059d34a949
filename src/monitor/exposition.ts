import { TidemarkError } from '../engine/common/errors.ts';
import {
  addMetric,
  checkRegistry,
  type MetricRegistry,
  type MetricSample,
} from '../engine/common/observers.ts';
import type { ClusterReader, ClusterReading, Labels } from './cluster-reader.ts';
import { metricFamilies } from './metric-families.ts';
import type { MetricFamily } from './metric-family.ts';
import { RecentCounts } from './recent-counts.ts';

/** The Content-Type of metricsText(). */
export const METRICS_CONTENT_TYPE = 'text/plain; version=0.0.4; charset=utf-8';

/** With frequent scrapes, percentiles cover the last one or two periods of this length. */
const RECENT_MS = 60_000;
/** Lines are joined in chunks, because joining all of them at the end would hold the thread for too long. */
const LINES_PER_CHUNK = 1_000;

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
      addMetric(registry, family, async () => this.#samplesOf(family, await reader.read())),
    );
  }

  /** A registry formats a metric as soon as it has the samples, so large metrics get them in different slices. */
  async #samplesOf(family: MetricFamily, reading: ClusterReading): Promise<readonly MetricSample[]> {
    let samples: readonly MetricSample[] = [];
    await this.#reader.slices.forEach([family], () => {
      samples = family.samples(reading, this.#recent);
      return samples.length;
    });
    return samples;
  }

  async text(): Promise<string> {
    const reading = await this.#reader.read();
    const chunks: string[] = [];
    const lines: string[] = [];
    for (const family of metricFamilies) {
      const { name, type, help } = family;
      lines.push(`# HELP ${name} ${help}`, `# TYPE ${name} ${type}`);
      const samples = await this.#samplesOf(family, reading);
      await this.#reader.slices.forEach(samples, ({ labels, value, metricName = name }) => {
        if (lines.length >= LINES_PER_CHUNK) chunks.push(lines.splice(0).join('\n'));
        lines.push(`${metricName}${this.#textOf(labels)} ${value}`);
        return 1;
      });
    }
    return [...chunks, ...lines, ''].join('\n');
  }

  #textOf(labels: Labels): string {
    // The labels of groups are new objects in each scrape. Caching them would only prolong garbage collections.
    if ('consumergroup' in labels) return textOf(labels);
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
