// Starts and kills the processes that change topics, and compares the topics with what was acknowledged.
import { type ChildProcess, spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { fileURLToPath } from 'node:url';
import type { Cluster } from '../../src/index.ts';

const MAX_PARTITIONS = 6;

/** The properties that the children change. */
export interface Topic {
  readonly partitions: number;
  readonly retentionMs: number;
}

export type Change =
  | ({ readonly what: 'create' } & Topic)
  | { readonly what: 'delete' }
  | { readonly what: 'grow'; readonly partitions: number }
  | { readonly what: 'alter'; readonly retentionMs: number };

/** Undefined if the topic does not exist. */
export type State = Topic | undefined;

/** The possible states of each topic, by name. More than one if the last change was not acknowledged. */
export type Expected = Map<string, readonly State[]>;

/** A number below the bound, which depends on the seed alone. */
export function drawnFrom(seed: string, bound: number): number {
  return createHash('sha256').update(seed).digest().readUInt32LE(0) % bound;
}

/** A random change that is possible in this state. */
export function changeAfter(topic: State, seed: string): Change {
  const retentionMs = 1_000_000 + drawnFrom(`${seed} retention`, 1_000_000);
  if (topic === undefined) return { what: 'create', partitions: 1 + drawnFrom(seed, 3), retentionMs };
  const what = drawnFrom(seed, 3);
  if (what === 0 || topic.partitions >= MAX_PARTITIONS) return { what: 'delete' };
  if (what === 1) return { what: 'grow', partitions: topic.partitions + 1 };
  return { what: 'alter', retentionMs };
}

export function stateAfter(topic: State, change: Change): State {
  if (change.what === 'delete') return undefined;
  const { what: _, ...changed } = change;
  return { ...topic, ...changed } as Topic;
}

export async function topicOf(cluster: Cluster, name: string): Promise<State> {
  const found = cluster.status().topics.find((topic) => topic.name === name);
  if (found === undefined) return undefined;
  const config = await cluster.admin.describeTopicConfig(name);
  return { partitions: found.partitions.length, retentionMs: Number(config['retention.ms'].value) };
}

/**
 * Runs a child, kills it `delayMs` after its first line that begins with `after`, and records the possible states.
 * Resolves to the acknowledged changes.
 */
export async function runAndKill(
  dataDir: string,
  run: string,
  delayMs: number,
  expected: Expected,
  durability: string,
  after: 'ready' | 'done',
): Promise<number> {
  const script = fileURLToPath(new URL('./metadata-child.js', import.meta.url));
  const child = spawn(process.execPath, [...process.execArgv, script, dataDir, run, durability], {
    stdio: ['ignore', 'pipe', 'pipe'],
    timeout: 30_000,
    killSignal: 'SIGKILL',
  });
  let errors = '';
  child.stderr.setEncoding('utf8').on('data', (chunk: string) => {
    errors += chunk;
  });
  let output = '';
  let isKilling = false;
  child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
    output += chunk;
    if (isKilling || !new RegExp(`^${after}.*\\n`, 'm').test(output)) return;
    isKilling = true;
    setTimeout(() => child.kill('SIGKILL'), delayMs);
  });
  const signal = await endOf(child);
  if (signal !== 'SIGKILL' || !isKilling)
    throw new Error(`the child ended before it was killed: ${errors}${output.slice(-500)}`);
  // The last line may be incomplete.
  const lines = output.slice(0, output.lastIndexOf('\n')).split('\n').slice(1);
  for (const line of lines) note(line, expected);
  return lines.filter((line) => line.startsWith('done ')).length;
}

function note(line: string, expected: Expected): void {
  const [, what, name, change] = /^(begun|done) (\S+) ?(.*)$/.exec(line) ?? [];
  if (name === undefined) throw new Error(`unexpected output of the child: ${line}`);
  const states = expected.get(name) ?? [undefined];
  const last = states.at(-1);
  if (what === 'done') expected.set(name, [last]);
  else expected.set(name, [last, stateAfter(last, JSON.parse(change))]);
}

function endOf(child: ChildProcess): Promise<NodeJS.Signals | null> {
  return new Promise((resolve) => child.on('close', (_, signal) => resolve(signal)));
}

/** Finds topics in an unexpected state. The states found are the expected ones from then on. */
export async function faultsOf(cluster: Cluster, expected: Expected): Promise<string[]> {
  const faults: string[] = [];
  for (const { name } of cluster.status().topics)
    if (!expected.has(name)) faults.push(`topic ${name} was never created`);
  for (const [name, states] of expected) {
    const found = await topicOf(cluster, name);
    const isExpected = states.some(
      (state) => JSON.stringify(inOrder(state)) === JSON.stringify(inOrder(found)),
    );
    if (!isExpected)
      faults.push(`${name} is ${JSON.stringify(found)}, and not one of ${JSON.stringify(states)}`);
    expected.set(name, [found]);
    if (found !== undefined) faults.push(...(await unusablePartitions(cluster, name)));
  }
  return faults;
}

function inOrder(state: State): unknown {
  return state === undefined ? null : [state.partitions, state.retentionMs];
}

/** Finds partitions that exist in the metadata, but cannot be used. */
async function unusablePartitions(cluster: Cluster, name: string): Promise<string[]> {
  const faults: string[] = [];
  const { partitions = [] } = cluster.status().topics.find((topic) => topic.name === name) ?? {};
  for (const { id, leader, replicas, error } of partitions) {
    if (leader === -1) faults.push(`partition ${id} of ${name} has no leader: ${error}`);
    if (replicas.length !== 3) faults.push(`partition ${id} of ${name} has ${replicas.length} replicas`);
  }
  if (faults.length > 0) return faults;
  const producer = cluster.producer({ acks: 'all' });
  const before = partitions.map(({ hwm }) => hwm);
  const sent = Array.from({ length: 20 * partitions.length }, (_, n) => ({ key: `${n}`, value: 'v' }));
  await producer.sendBatch(name, sent);
  await producer.close();
  const after = cluster.status().topics.find((topic) => topic.name === name)?.partitions ?? [];
  for (const { id, hwm } of after)
    if (hwm <= before[id]) faults.push(`partition ${id} of ${name} has accepted no record`);
  return faults;
}
