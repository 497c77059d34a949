// The caller's logger and metric registry. Neither pino nor prom-client is imported.
import { argumentError, show, TidemarkError, textOfThrown } from './errors.ts';

/** A logger with the interface of pino. `console` works too. */
export interface Logger {
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
}

const LEVELS = ['info', 'warn', 'error'] as const;

export function checkLogger(logger: unknown): Logger | undefined {
  if (logger === undefined) return undefined;
  const missing = LEVELS.find((level) => typeof (logger as Partial<Logger> | null)?.[level] !== 'function');
  if (missing === undefined) return logger as Logger;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `logger must have the methods info, warn and error, as those of pino have; ${show(logger)} has no ${missing}.`,
  );
}

/**
 * Logs a line if there is a logger, and returns whether that succeeded. If the logger throws, this emits a process
 * warning instead of interrupting the caller.
 */
export function log(
  logger: Logger | undefined,
  level: keyof Logger,
  fields: object,
  message: string,
): boolean {
  try {
    logger?.[level](fields, message);
    return logger !== undefined;
  } catch (error) {
    process.emitWarning(`${message} The logger has thrown: ${textOfThrown(error)}`);
    return false;
  }
}

/** The part of prom-client's registry that is used here. */
export interface MetricRegistry {
  registerMetric(metric: never): void;
  getSingleMetric(name: string): unknown;
  removeSingleMetric(name: string): void;
}

export interface Metric {
  readonly name: string;
  readonly type: 'gauge' | 'counter' | 'summary' | 'histogram';
  readonly labels: readonly string[];
  readonly help: string;
  /** How prom-client combines the values of several processes. Default: 'sum'. */
  readonly aggregator?: 'max';
}

export interface MetricSample {
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
  /** The sample's name, if it differs from the metric's name, as with the suffixes `_sum` and `_count`. */
  readonly metricName?: string;
}

type SampleSource = () => readonly MetricSample[] | Promise<readonly MetricSample[]>;

/**
 * The key under which a registered metric keeps its sources. It is a global symbol, because a development server may
 * load this package more than once.
 */
const SOURCES = Symbol.for('tidemark.metric.sources');

type RegisteredMetric = { readonly [SOURCES]?: Set<SampleSource> } | undefined;

/**
 * Checks that `metrics` can be added to the registry. Call this first, so that a failure leaves nothing to clean up.
 */
export function checkRegistry(registry: unknown, metrics: readonly Metric[]): MetricRegistry | undefined {
  if (registry === undefined) return undefined;
  if (!isRegistry(registry))
    throw argumentError('registry must be a Registry of prom-client, such as its `register`', registry);
  for (const { name } of metrics) {
    const registered = registry.getSingleMetric(name) as RegisteredMetric;
    if (registered !== undefined && registered[SOURCES] === undefined)
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `The registry already has a metric '${name}'. Rename it, or pass another registry.`,
      );
  }
  return registry;
}

function isRegistry(registry: unknown): registry is MetricRegistry {
  const { registerMetric, getSingleMetric, removeSingleMetric } = (registry ?? {}) as Partial<MetricRegistry>;
  return [registerMetric, getSingleMetric, removeSingleMetric].every((each) => typeof each === 'function');
}

/**
 * Registers a metric, and calls `source` for its samples at each scrape. The returned function removes the source. A
 * metric can have several sources, and stays registered until the last source is removed. If two sources report the
 * same series, the first source wins.
 */
export function addMetric(registry: MetricRegistry, metric: Metric, source: SampleSource): () => void {
  const registeredSources = () => (registry.getSingleMetric(metric.name) as RegisteredMetric)?.[SOURCES];
  const sources = registeredSources() ?? register(registry, metric);
  sources.add(source);
  return () => {
    sources.delete(source);
    // The application may have cleared its registry meanwhile.
    if (sources.size === 0 && registeredSources() === sources) registry.removeSingleMetric(metric.name);
  };
}

function register(registry: MetricRegistry, { name, type, help, aggregator }: Metric): Set<SampleSource> {
  const sources = new Set<SampleSource>();
  const registered = {
    [SOURCES]: sources,
    // For OpenMetrics, the registry overwrites this property. That is why get() reads `this.name`.
    name,
    help,
    type,
    aggregator: aggregator ?? 'sum',
    async get() {
      const reports = await Promise.all(Array.from(sources, (source) => source()));
      const values = reports.length === 1 ? reports[0] : distinct(reports.flat());
      return { name: this.name, help, type, aggregator: this.aggregator, values };
    },
    reset: () => undefined,
  };
  registry.registerMetric(registered as never);
  return sources;
}

function distinct(samples: readonly MetricSample[]): MetricSample[] {
  const bySeries = new Map<string, MetricSample>();
  for (const sample of samples) {
    const series = JSON.stringify([sample.metricName, sample.labels]);
    if (!bySeries.has(series)) bySeries.set(series, sample);
  }
  return [...bySeries.values()];
}
