// Reads the text that Prometheus gets.
import type { Cluster } from '../../src/index.ts';

export interface Scraped {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
}

export type Filter = Readonly<Record<string, string | number>>;

const LINE = /^([a-z_]+)(?:\{(.*)\})? (\S+)$/;
const LABEL = /([a-z_]+)="((?:[^"\\]|\\.)*)"(?:,|$)/g;

export class Scrape {
  readonly samples: readonly Scraped[];
  /** By name, the type of each metric. */
  readonly types: ReadonlyMap<string, string>;

  constructor(text: string) {
    const lines = text.trimEnd().split('\n');
    this.types = new Map(
      lines
        .filter((line) => line.startsWith('# TYPE '))
        .map((line) => line.split(' ').slice(2) as [string, string]),
    );
    this.samples = lines
      .filter((line) => line !== '' && !line.startsWith('#'))
      .map((line) => {
        const found = LINE.exec(line);
        if (found === null) throw new Error(`no line of metrics: ${line}`);
        const [, name, labels = '', value] = found;
        const pairs = Array.from(labels.matchAll(LABEL), ([, label, text]) => [label, text] as const);
        return { name, labels: Object.fromEntries(pairs), value: Number(value) };
      });
  }

  static async of(cluster: Cluster): Promise<Scrape> {
    return new Scrape(await cluster.metricsText());
  }

  /** All values of a metric with these labels. */
  values(name: string, filter: Filter = {}): number[] {
    const wanted = Object.entries(filter);
    return this.samples
      .filter((sample) => sample.name === name)
      .filter(({ labels }) => wanted.every(([label, value]) => labels[label] === String(value)))
      .map(({ value }) => value);
  }

  sum(name: string, filter?: Filter): number {
    return this.values(name, filter).reduce((sum, value) => sum + value, 0);
  }
}
