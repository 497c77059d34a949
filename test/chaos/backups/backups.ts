// `npm run chaos -- --backups N`: backs up a cluster under load while its leaders are killed, and checks each backup.
// Consumers stay up while the backups are restored, in random order.
import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { isAllCommitted, replicasEqual } from '../../../bench/measure/verify.ts';
import { Cluster, type ClusterOptions } from '../../../src/index.ts';
import { isInSync } from '../../cluster/helpers.ts';
import { withDirectory } from '../../engine/data-directory/directory-fixtures.ts';
import { seededRandom } from '../../engine/log/seeded-random.ts';
import { freePorts, LONG_SESSION, sleep, until } from '../../threads/fixtures.ts';
import { check } from '../checker.ts';
import { ChaosClient, type ClientHistory, TOPIC } from '../clients.ts';
import { takeCrashes } from '../crashes.ts';
import type { WriterSetup } from '../history.ts';
import { readLogs } from '../logs.ts';
import type { Anomaly } from '../processes/journal.ts';
import { addUp } from '../round.ts';
import { checkTransactions, type Outcome, TransactionClients } from '../transactions.ts';
import { Observers } from './observers.ts';
import { checkSequence, Sequence } from './sequence.ts';

const BACKUPS_PER_ROUND = 10;
const BROKERS = 3;
const PARTITIONS = 3;
const WRITERS: WriterSetup[] = [1, 2].map((id) => ({ id, acks: 'all', isIdempotent: true }));
const TOPIC_CONFIG = { 'segment.bytes': 1 << 21 };
const MAX_PAUSE_MS = 1_500;

/** A copy of a backup, and what was acknowledged before its call. */
interface Backup {
  readonly path: string;
  readonly copiedBytes: number;
  readonly bytes: number;
  readonly records: number;
  readonly writes: number;
  readonly outcomes: ReadonlyMap<string, Outcome>;
}

/** Resolves to the exit code. */
export async function testBackups(
  count: number,
  seed: number,
  print: (line: string) => void,
): Promise<number> {
  const anomalies: Anomaly[] = [];
  let kills = 0;
  let checked = 0;
  for (let round = seed; checked < count && anomalies.length === 0; round++)
    await withDirectory(async (root) => {
      const observers = new Observers(await freePorts(BROKERS));
      try {
        const made = await makeBackups(root, Math.min(BACKUPS_PER_ROUND, count - checked), observers, round);
        kills += made.kills;
        for (const backup of made.backups) {
          const found = await checkBackup(backup, made.history, observers, round);
          found.push(...takeCrashes());
          const { records, outcomes, writes, copiedBytes, bytes } = backup;
          print(
            `backup ${++checked}, seed ${round}: ${found.length === 0 ? 'passed' : 'FAILED'}: ${records} records, ${outcomes.size} transactions and ${writes} writes in sequence; ${copiedBytes} of ${bytes} bytes were new`,
          );
          for (const { kind, message } of found.slice(0, 10)) print(`${kind}: ${message}`);
          anomalies.push(...found);
        }
      } finally {
        await observers.close();
      }
    });
  const kinds = addUp(anomalies.map(({ kind }) => ({ [kind]: 1 })));
  print(JSON.stringify({ seed, backups: checked, kills, anomalies: kinds }));
  return anomalies.length === 0 ? 0 : 1;
}

async function makeBackups(root: string, count: number, observers: Observers, seed: number) {
  const random = seededRandom(seed);
  const cluster = await Cluster.start({
    brokers: BROKERS,
    dataDir: join(root, 'data'),
    config: LONG_SESSION,
    listen: { port: observers.port },
    maintenance: { intervalMs: 200 },
  } as ClusterOptions);
  let transactions: TransactionClients | undefined;
  try {
    await observers.start(cluster);
    await cluster.admin.createTopic(TOPIC, { partitions: PARTITIONS, config: TOPIC_CONFIG });
    const sequence = await Sequence.start(cluster);
    transactions = await TransactionClients.start(cluster, { seed, partitions: PARTITIONS, config: {} });
    const task = { seed, writers: WRITERS, readers: [], partitions: PARTITIONS, brokers: BROKERS };
    const clients = new ChaosClient(cluster, task, new Int32Array(1));
    const target = join(root, 'target');
    const backups: Backup[] = [];
    let kills = 0;
    while (backups.length < count) {
      await Promise.all([sleep(random(MAX_PAUSE_MS)), observers.write(cluster)]);
      const path = join(root, `backup-${backups.length}`);
      const before = { records: clients.acknowledged, writes: sequence.acknowledged };
      const outcomes = new Map(transactions.outcomes);
      // The kill hits the backup point or the copy in some rounds, and comes before or after them in the others.
      const killed = random(4) === 0 ? undefined : sleep(random(60)).then(() => killLeader(cluster, random));
      const [result] = await Promise.all([sleep(random(40)).then(() => cluster.backup(target)), killed]);
      if (killed !== undefined) kills++;
      cpSync(target, path, { recursive: true });
      backups.splice(random(backups.length + 1), 0, { ...result, ...before, path, outcomes });
    }
    const [history] = await Promise.all([clients.stop(), sequence.stop()]);
    // The original goes on after its last backup.
    await observers.write(cluster);
    const [skipped] = await observers.check(cluster);
    if (skipped !== undefined) throw new Error(skipped.message);
    return { backups, history, kills };
  } finally {
    transactions?.abandon();
    await cluster.close({ timeoutMs: 0 });
  }
}

async function killLeader(cluster: Cluster, random: (below: number) => number): Promise<void> {
  const partitions = cluster.status().topics.flatMap((topic) => topic.partitions);
  const { leader } = partitions[random(partitions.length)];
  await cluster.faults.kill(leader);
  await cluster.startBroker(leader);
  await untilInSync(cluster);
}

function untilInSync(cluster: Cluster): Promise<void> {
  const isDone = (): boolean => cluster.status().topics.every(({ name }) => isInSync(cluster, name));
  return until('all replicas are in sync', isDone, 60_000);
}

async function checkBackup(
  backup: Backup,
  history: ClientHistory,
  observers: Observers,
  seed: number,
): Promise<Anomaly[]> {
  const cluster = await Cluster.start({
    dataDir: backup.path,
    config: LONG_SESSION,
    listen: { port: observers.port },
  });
  let transactions: TransactionClients | undefined;
  try {
    // This comes first, so that the consumers usually return to other records at their offsets.
    await observers.write(cluster);
    await untilInSync(cluster);
    await until('all records are committed', () => isAllCommitted(cluster));
    const logs = await readLogs(cluster, PARTITIONS);
    const acknowledged = history.acknowledged.slice(0, backup.records);
    const found: Anomaly[] = check({ writers: WRITERS, begun: history.begun, acknowledged, polls: [], logs });
    const total = logs.reduce((sum, { hwm }) => sum + hwm, 0);
    if (!(await replicasEqual(cluster, TOPIC, total)))
      found.push({ kind: 'diverged', message: 'Replicas differ.' });
    transactions = TransactionClients.resume(cluster, { seed, partitions: PARTITIONS, config: {} });
    const [ofSequence, copied, skipped] = await Promise.all([
      checkSequence(cluster, backup.writes),
      transactions.stop(cluster),
      observers.check(cluster),
    ]);
    found.push(...ofSequence, ...skipped, ...checkTransactions({ ...copied, outcomes: backup.outcomes }));
    for (const { file, reason } of cluster.recovery)
      found.push({ kind: 'repaired', message: `${file}: ${reason}` });
    return found;
  } finally {
    transactions?.abandon();
    await cluster.close({ timeoutMs: 0 });
    rmSync(backup.path, { recursive: true });
  }
}
