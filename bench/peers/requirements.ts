// What the comparisons need on this machine. A run checks it first, because it may reach a peer only after an hour.
import { spawnSync } from 'node:child_process';
import { findReferenceKafka } from '../../test/interop/kafka-tools.ts';
import { isInstalled } from '../../test/interop/programs.ts';
import { whyMissing } from '../../test/interop/servers.ts';
import type { Group, Requirement } from '../measure/scenario.ts';

const INSTALL_COMMAND = 'npm install --no-save plainjob better-sqlite3@12 @redis/client';

/** Loads a peer's package. Its name is a variable, so that the build does not need it. */
// biome-ignore lint/suspicious/noExplicitAny: the types of these packages are not installed.
export const optionalPackage = (name: string): Promise<any> => import(name);

function packages(names: string, load: () => Promise<unknown>) {
  return () =>
    load().then(
      () => undefined,
      () => `it cannot load ${names}: ${INSTALL_COMMAND}`,
    );
}

/** better-sqlite3 loads its addon only when a database is opened. */
async function loadPlainjob(): Promise<void> {
  const [{ default: Database }] = await Promise.all(['better-sqlite3', 'plainjob'].map(optionalPackage));
  new Database(':memory:').close();
}

function program(name: string): Requirement {
  return async () => ((await isInstalled(name, '--version')) ? undefined : `${name} is not on the PATH`);
}

/** Apache Kafka comes last, because its check may have to download it. */
export const NEEDS = {
  redis: program('redis-server'),
  redisBenchmark: program('redis-benchmark'),
  nodeRedis: packages('@redis/client', () => optionalPackage('@redis/client')),
  plainjob: packages('plainjob and better-sqlite3', loadPlainjob),
  postgres: async () => whyMissing('PostgreSQL'),
  librdkafka: async () => {
    const input = '#include <librdkafka/rdkafka.h>';
    const { status } = spawnSync('cc', ['-fsyntax-only', '-xc', '-'], { input });
    return status === 0 ? undefined : 'it needs a C compiler and librdkafka-dev';
  },
  jdk: program('javac'),
  kafka: async (print, signal) => {
    const found = await findReferenceKafka(print, signal);
    return typeof found === 'string' ? found : undefined;
  },
} satisfies Record<string, Requirement>;

/** Removes the scenarios for which this machine lacks something, and prints why. `missing` has the reasons, by the scenarios' names. */
export async function withoutMissing(
  groups: readonly Group[],
  print: (line: string) => void,
  signal: AbortSignal,
): Promise<{ groups: Group[]; missing: Record<string, string> }> {
  const missing: Record<string, string> = {};
  const entries = groups.map((group) => Object.entries(group));
  for (const requirement of new Set(entries.flat().flatMap(([, { needs = [] }]) => needs))) {
    const names = entries.flat().flatMap(([name, { needs }]) => (needs?.includes(requirement) ? name : []));
    const reason = await requirement(print, signal);
    if (reason === undefined || signal.aborted) continue;
    print(`will skip ${names.join(', ')}: ${reason}`);
    for (const name of names) missing[name] ??= reason;
  }
  if (Object.keys(missing).length > 0) print('the other rows will run, but publish needs them all');
  const kept = entries.map((group) => group.filter(([name]) => !(name in missing)));
  return { groups: kept.filter(({ length }) => length > 0).map(Object.fromEntries), missing };
}
