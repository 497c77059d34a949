// The checks of our client, and the table of what differs between the places where it runs, in
// src/docs/kafka/migration.md.
import { readFileSync, writeFileSync } from 'node:fs';
import { tableOf } from '../tools/examples.ts';
import { administration } from './checks/administration.ts';
import { consuming } from './checks/consuming.ts';
import { producing } from './checks/producing.ts';
import { queues } from './checks/queues.ts';
import { transactions } from './checks/transactions.ts';
import { type AnyClient, attempt, type Check, type Checks, trialOf, YES } from './trial.ts';

const suite: Checks = {
  ...producing,
  ...transactions,
  ...consuming,
  ...administration,
  'job queues': ({ client, name }) => attempt(() => client.queue(name()).ready()),
  ...queues,
};

export const PLACES = ['in the process', 'over TCP', 'Apache Kafka'] as const;
export type Place = (typeof PLACES)[number];

/** What a check has shown: a result for the table, or why it has failed. */
export interface Finding {
  readonly result: string;
  readonly error?: unknown;
  readonly seconds: number;
}

export type Findings = ReadonlyMap<string, Finding>;

export function checksOf(only: readonly string[]): string[] {
  return Object.keys(suite).filter((name) => only.length === 0 || only.some((part) => name.includes(part)));
}

/** Much of the time is waiting, so some checks run side by side. */
export async function tryAll(
  client: AnyClient,
  names: readonly string[],
  sideBySide: number,
  found: (name: string, finding: Finding) => void = () => undefined,
): Promise<Findings> {
  const findings = new Map<string, Finding>();
  const waiting = names.slice();
  const run = Date.now().toString(36);
  const work = async (): Promise<void> => {
    for (let name = waiting.shift(); name !== undefined; name = waiting.shift()) {
      const trial = trialOf(client, `everywhere-${run}-${names.indexOf(name)}`);
      const finding = await findingOf(suite[name], trial);
      findings.set(name, finding);
      found(name, finding);
    }
  };
  await Promise.all(Array.from({ length: sideBySide }, work));
  return findings;
}

async function findingOf(check: Check, trial: Parameters<Check>[0]): Promise<Finding> {
  const sinceMs = performance.now();
  const seconds = (): number => (performance.now() - sinceMs) / 1_000;
  try {
    const result = await check(trial);
    return { result: typeof result === 'string' ? result : YES, seconds: seconds() };
  } catch (error) {
    return { result: 'failed', error, seconds: seconds() };
  }
}

const PAGE = new URL('../../../src/docs/kafka/migration.md', import.meta.url);
const FIRST_HEADER = 'what differs';

/** What the page says of a check in this place. */
export function documentedResult(name: string, place: Place): string {
  const row = tableOf(readFileSync(PAGE, 'utf8'), FIRST_HEADER).find(([each]) => each === name);
  return row?.[PLACES.indexOf(place) + 1] ?? YES;
}

/** Writes the checks whose results differ into the page. */
export function documentDifferences(findings: Readonly<Record<Place, Findings>>): void {
  const rows = Object.keys(suite).flatMap((name) => {
    const results = PLACES.map((place) => findings[place].get(name)?.result ?? documentedResult(name, place));
    return results.every((result) => result === YES) ? [] : [[name, ...results]];
  });
  const lines = [[FIRST_HEADER, ...PLACES], ['', ...PLACES].map(() => '---'), ...rows];
  const table = lines.map((row) => `| ${row.join(' | ')} |\n`).join('');
  const page = readFileSync(PAGE, 'utf8');
  writeFileSync(
    PAGE,
    page.replace(/^\| what differs \|.*\n(\|.*\n)*/m, () => table),
  );
}
