// time limit: 400 s
// The whole process is killed at random moments under load, and restarted. In the end all records are read,
// and `tidemark log verify` checks the files.
import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { type Acknowledged, faultsOf, runAndKill } from './crash-records.ts';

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
      delays.push(Math.round(Math.random() * DELAY_MAX_MS));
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

for (const part of ['first', 'second'])
  test(`os: 25 kills under load lose no acknowledged record (${part} run)`, () => killRepeatedly('os', 25));

test('fsync: 10 kills under load lose no acknowledged record', () => killRepeatedly('fsync', 10));

test.run();
