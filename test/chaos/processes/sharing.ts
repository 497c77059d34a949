// `npm run chaos -- --processes`: eight processes share a directory, and each second one of them is killed or paused.
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { isAllCommitted, replicasEqual } from '../../../bench/measure/verify.ts';
import { readHolder } from '../../../src/engine/data-directory/directory-lock.ts';
import { nowMs } from '../../../src/engine/platform/clock.ts';
import { Cluster } from '../../../src/index.ts';
import { tidemark } from '../../cli/fixtures.ts';
import { valuesOf } from '../../cluster/helpers.ts';
import { seededRandom } from '../../engine/log/seeded-random.ts';
import { sleep, until } from '../../threads/fixtures.ts';
import { takeCrashes } from '../crashes.ts';
import { addUp } from '../round.ts';
import {
  type Anomaly,
  anomaliesOf,
  type Entry,
  GROUP,
  QUEUE,
  QUEUE_OPTIONS,
  TOPIC,
  waitsAfter,
} from './journal.ts';

const PROCESSES = 8;
const FAULT_INTERVAL_MS = 1_000;
/** Longer than a lease. */
const MAX_PAUSE_MS = 5_000;
/** The next host may be paused too, several times in a row. */
const MAX_WAIT_MS = 30_000;
/** On a busy machine, the processes take long to start, and to close one host after the other. */
const LIMIT_MS = 180_000;
const MAX_SHOWN = 20;

class Member {
  readonly child: ChildProcess;
  readonly ended: Promise<unknown>;
  killedMs: number | undefined;
  /** Set while it is paused. */
  resume: (() => void) | undefined;
  hasSignals = false;
  readonly #name: string;
  readonly #journal: string;
  #errors = '';

  constructor(root: string, name: string, brokers: number) {
    this.#name = name;
    this.#journal = join(root, name);
    const args = [join(root, 'data'), this.#journal, name, String(brokers)];
    this.child = fork(new URL('./member.js', import.meta.url), args, {
      stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
    });
    this.child.stderr?.on('data', (text) => {
      this.#errors += text;
    });
    this.child.once('message', () => {
      this.hasSignals = true;
    });
    this.ended = once(this.child, 'close');
  }

  kill(): void {
    this.killedMs ??= nowMs();
    this.child.kill('SIGKILL');
    this.resume?.();
  }

  pause(forMs: number): void {
    const timer = setTimeout(() => this.resume?.(), forMs);
    this.child.kill('SIGSTOP');
    this.resume = () => {
      clearTimeout(timer);
      this.resume = undefined;
      this.child.kill('SIGCONT');
    };
  }

  /** Call it once the process has ended. */
  journal(): Entry[] {
    const lines = existsSync(this.#journal)
      ? readFileSync(this.#journal, 'utf8').split('\n').slice(0, -1)
      : [];
    const entries: Entry[] = lines.map((line) => JSON.parse(line));
    const { exitCode } = this.child;
    if (exitCode !== (this.killedMs === undefined ? 0 : null))
      entries.push({ what: 'failed', message: `${this.#name} has ended with ${exitCode}: ${this.#errors}` });
    return entries;
  }

  get warnings(): string[] {
    return this.#errors.split('\n').filter((line) => line.includes('Warning: '));
  }
}

/** Resolves to the exit code. Odd seeds have one broker, even ones three. */
export async function shareDirectory(
  forMs: number,
  seed: number,
  print: (line: string) => void,
): Promise<number> {
  const root = mkdtempSync(join(tmpdir(), 'tidemark-processes-'));
  const dataDir = join(root, 'data');
  const brokers = seed % 2 === 1 ? 1 : 3;
  const random = seededRandom(seed);
  const all: Member[] = [];
  const start = (): Member => all[all.push(new Member(root, `p${all.length}`, brokers)) - 1];
  const running = Array.from({ length: PROCESSES }, start);
  const faults: Record<string, number>[] = [];
  const hostDeaths: number[] = [];
  try {
    await until('all processes have started', () => running.every(({ hasSignals }) => hasSignals), LIMIT_MS);
    for (let second = 1; second * FAULT_INTERVAL_MS <= forMs; second++) {
      await sleep(FAULT_INTERVAL_MS);
      const hostPid = existsSync(dataDir) ? readHolder(dataDir)?.pid : undefined;
      const host = running.findIndex(({ child }) => child.pid === hostPid);
      // The host is hit more often than the others.
      const place = random(4) === 0 && host !== -1 ? host : random(PROCESSES);
      const pauseMs = random(2) === 0 ? 1 + random(MAX_PAUSE_MS) : 0;
      const isKilled = pauseMs === 0 || running[place].resume !== undefined;
      faults.push({ [`${place === host ? 'hosts' : 'others'} ${isKilled ? 'killed' : 'paused'}`]: 1 });
      if (isKilled) {
        running[place].kill();
        await running[place].ended;
        if (place === host) hostDeaths.push(running[place].killedMs as number);
        running[place] = start();
      } else running[place].pause(pauseMs);
      if (second % 10 === 0) print(`${second} s: ${JSON.stringify(addUp(faults))}`);
    }
    for (const member of running) member.resume?.();
    await until('all processes have started', () => running.every(({ hasSignals }) => hasSignals), LIMIT_MS);
    await sleep(FAULT_INTERVAL_MS);
    for (const { child } of running) child.kill('SIGTERM');
    const hasEnded = ({ child }: Member): boolean => child.exitCode !== null || child.signalCode !== null;
    await until('all processes have closed', () => running.every(hasEnded), LIMIT_MS);
    await Promise.all(all.map(({ ended }) => ended));

    const { log, rest, corruption } = await finish(dataDir);
    const entries = [...all.flatMap((member) => member.journal()), ...rest];
    const waits = waitsAfter(entries, hostDeaths).sort((one, other) => one - other);
    const anomalies = [...takeCrashes(), ...corruption, ...anomaliesOf(entries, log)];
    if (waits.some((waitMs) => waitMs > MAX_WAIT_MS))
      anomalies.push({
        kind: 'stuck',
        message: `After the death of a host, the others waited ${waits.at(-1)} ms.`,
      });
    for (const { kind, message } of anomalies.slice(0, MAX_SHOWN)) print(`${kind}: ${message}`);
    for (const warning of all.flatMap(({ warnings }) => warnings).slice(0, MAX_SHOWN)) print(warning);
    const counts = addUp(entries.map(({ what }) => ({ [what]: 1 })));
    const takeoverMs = { median: Math.round(waits[waits.length >> 1]), max: Math.round(waits.at(-1) ?? 0) };
    const found = addUp(anomalies.map(({ kind }) => ({ [kind]: 1 })));
    print(JSON.stringify({ seed, brokers, faults: addUp(faults), counts, takeoverMs, anomalies: found }));
    return anomalies.length === 0 ? 0 : 1;
  } finally {
    for (const { child } of all) child.kill('SIGKILL');
    await Promise.all(all.map(({ ended }) => ended));
    rmSync(root, { recursive: true, force: true });
  }
}

/** The brokers still write by themselves, as when a member has left its group. That spoils a comparison. */
async function areEqualAtRest(cluster: Cluster, topic: string): Promise<boolean> {
  const count = async (): Promise<number> => {
    await until('all records are committed', () => isAllCommitted(cluster));
    const { partitions = [] } = cluster.status().topics.find(({ name }) => name === topic) ?? {};
    return partitions.reduce((sum, { hwm }) => sum + hwm, 0);
  };
  for (;;) {
    const records = await count();
    if (await replicasEqual(cluster, topic, records)) return true;
    if ((await count()) === records) return false;
  }
}

/** Does the jobs and reads the records that are left, and checks replicas and files. */
async function finish(dataDir: string): Promise<{ log: string[]; rest: Entry[]; corruption: Anomaly[] }> {
  const entries: Entry[] = [];
  const corruption: Anomaly[] = [];
  const cluster = await Cluster.start({ dataDir });
  let log: string[] = [];
  try {
    const queue = cluster.queue<string>(QUEUE, QUEUE_OPTIONS);
    queue.process(({ id, value: job }) => void entries.push({ what: 'done', id, job }));
    const consumer = cluster.consumer({ group: GROUP, topics: TOPIC });
    const reading = consumer.run(({ value }) => void entries.push({ what: 'read', record: String(value) }));
    const isRead = async (): Promise<boolean> => {
      // On a slow machine, this consumer may be the first that joins the group.
      if (consumer.assignment.length === 0) return false;
      const { partitions } = await cluster.admin.describeGroup(GROUP);
      return partitions.length > 0 && partitions.every(({ lag }) => lag === 0);
    };
    const isDone = async (): Promise<boolean> => {
      const { waiting, running, delayed } = await queue.stats();
      return waiting + running + delayed === 0;
    };
    await until('the group has read all records', isRead, LIMIT_MS);
    await until('all jobs are done', isDone, LIMIT_MS);
    await Promise.all([queue.close(), consumer.close(), reading]);
    for (const { name, partitions } of cluster.status().topics) {
      if (!(await areEqualAtRest(cluster, name)))
        corruption.push({ kind: 'replicas', message: `The replicas of '${name}' differ.` });
      if (name !== TOPIC) continue;
      for (const { id } of partitions) log = log.concat((await valuesOf(cluster, id, TOPIC)) as string[]);
    }
  } finally {
    await cluster.close();
  }
  const { exitCode, out, err } = await tidemark('log', 'verify', dataDir);
  if (exitCode !== 0) corruption.push({ kind: 'files', message: `${out}${err}` });
  return { log, rest: entries, corruption };
}
