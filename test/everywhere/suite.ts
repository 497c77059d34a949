// The checks of our client, and the table of what differs between the places where it runs, in
// src/docs/kafka/migration.md.
import * as assert from 'uvu/assert';
import { readPage, tableOf } from '../tools/examples.ts';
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

const PLACES = ['in the process', 'over TCP', 'Apache Kafka'] as const;
export type Place = (typeof PLACES)[number];

/** What a check has shown: a result for the table, or why it has failed. */
interface Finding {
  readonly result: string;
  readonly error?: unknown;
}

export type Findings = ReadonlyMap<string, Finding>;

export const CHECK_NAMES = Object.keys(suite);

/** Much of the time is waiting, so some checks run side by side. */
export async function tryAll(
  client: AnyClient,
  names: readonly string[],
  sideBySide: number,
): Promise<Findings> {
  const findings = new Map<string, Finding>();
  const waiting = names.slice();
  const run = Date.now().toString(36);
  const work = async (): Promise<void> => {
    for (let name = waiting.shift(); name !== undefined; name = waiting.shift()) {
      const trial = trialOf(client, `everywhere-${run}-${names.indexOf(name)}`);
      findings.set(name, await findingOf(suite[name], trial));
    }
  };
  await Promise.all(Array.from({ length: sideBySide }, work));
  return findings;
}

async function findingOf(check: Check, trial: Parameters<Check>[0]): Promise<Finding> {
  try {
    const result = await check(trial);
    return { result: typeof result === 'string' ? result : YES };
  } catch (error) {
    return { result: 'failed', error };
  }
}

/** Throws unless a check has passed with the result that the page states for this place. */
export function assertDocumented(findings: Findings, name: string, place: Place): void {
  const finding = findings.get(name);
  if (finding?.error !== undefined) throw finding.error;
  const row = tableOf(readPage('kafka/migration.md'), 'what differs').find(([each]) => each === name);
  assert.is(finding?.result, row?.[PLACES.indexOf(place) + 1] ?? YES);
}
