// time limit: 400 s
// The whole process is killed at random moments under load, and restarted. In the end all records are read,
// and `tidemark log verify` checks the files.
import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isAllCommitted, replicasEqual } from '../../bench/measure/verify.ts';
import { Cluster } from '../../src/index.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { isSampled, sampleOf } from '../tools/quick.ts';
import { dice } from '../tools/seed.ts';
import { type Acknowledged, hashOf, PARTITIONS, runAndKill, TOPIC } from './crash-records.ts';
import { LONG_SESSION, until } from './fixtures.ts';

const DELAY_MAX_MS = 100;
const tidemark = fileURLToPath(new URL('../../package/cli.js', import.meta.url));

/**
 * Kills and restarts a process on one directory, and then checks the records. A failure prints the delays.
 */
async function killRepeatedly(durability: string, kills: number): Promise<void> {
  await withDirectory(async (dataDir) => {
    const acknowledged: Acknowledged = new Map();
    const delays: number[] = [];
    for (let kill = 0; kill < kills; kill++) {
      delays.push(Math.round(dice.fraction() * DELAY_MAX_MS));
      // On a slow disk, nothing may be acknowledged within the delay. So every second run waits for a record first.
      const after = kill % 2 === 0 ? 'ready' : 'acked';
      await runAndKill(dataDir, `${durability}${kill}`, delays[kill], acknowledged, durability, after);
    }
    const label = `killed after ${delays.join(', ')} ms`;
    assert.ok(acknowledged.size > 0, label);
    assert.equal(await faultsOf(dataDir, acknowledged), [], label);
    const { status, stdout, stderr } = spawnSync(process.execPath, [tidemark, 'log', 'verify', dataDir], {
      encoding: 'utf8',
      timeout: 60_000,
    });
    assert.is(status, 0, `${label}\n${stdout}${stderr}`);
  });
}

/** Finds records that are lost, changed or duplicated, and replicas that differ. */
async function faultsOf(dataDir: string, acknowledged: Acknowledged): Promise<string[]> {
  const cluster = await Cluster.start({ brokers: 3, dataDir, config: LONG_SESSION });
  try {
    const faults = cluster.recovery
      .filter(({ action }) => action !== 'cut')
      .map(({ file, action, reason }) => `${file}: ${action}: ${reason}`);
    // Records that were written before the last kill, and not committed, are committed soon after the start.
    await until('all records are committed', () => isAllCommitted(cluster));
    const seen = new Set<string>();
    const missing = new Map(acknowledged);
    let records = 0;
    for (let partition = 0; partition < PARTITIONS; partition++)
      records += await readAll(cluster, partition, missing, seen, faults);
    for (const place of [...missing.keys()].slice(0, 5)) faults.push(`${place} is missing`);
    if (!(await replicasEqual(cluster, TOPIC, records))) faults.push('the replicas differ');
    return faults;
  } finally {
    await cluster.close();
  }
}

async function readAll(
  cluster: Cluster,
  partition: number,
  missing: Acknowledged,
  seen: Set<string>,
  faults: string[],
): Promise<number> {
  let next = 0;
  for (;;) {
    const { records, nextOffset, hwm } = await cluster.read(TOPIC, { partition, offset: next });
    for (const { offset, value } of records) {
      if (offset !== next++) faults.push(`${partition} ${next - 1} is followed by ${offset}`);
      const hash = hashOf(value as Uint8Array);
      if (seen.has(hash)) faults.push(`${partition} ${offset} holds a duplicate`);
      seen.add(hash);
      const place = `${partition} ${offset}`;
      const expected = missing.get(place);
      if (expected !== undefined && expected !== hash) faults.push(`${place} was changed`);
      missing.delete(place);
    }
    if (nextOffset >= hwm) return next;
  }
}

for (const part of sampleOf(['first', 'second'], 1))
  test(`os: kills under load lose no acknowledged record (${part} run)`, () =>
    killRepeatedly('os', isSampled ? 10 : 25));

test('fsync: kills under load lose no acknowledged record', () =>
  killRepeatedly('fsync', isSampled ? 4 : 10));

test.run();
