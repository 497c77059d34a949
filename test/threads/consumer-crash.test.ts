// The whole process is killed and started again on its directory, and the group goes on where it was.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { dice } from '../tools/seed.ts';
import { LONG_SESSION, until } from './fixtures.ts';

const child = fileURLToPath(new URL('./consumer-child.js', import.meta.url));
const KILLS = 2;

interface Told {
  readonly acked: Set<number>;
  readonly handled: Set<number>;
  committed: number;
}

/** Kills it after it has said so many lines. Returns the first offset that it handled. */
async function runAndKill(dataDir: string, told: Told, lines: number): Promise<number> {
  const running = spawn(process.execPath, [child, dataDir], { stdio: ['ignore', 'pipe', 'inherit'] });
  const exited = once(running, 'exit');
  let first = -1;
  let count = 0;
  for await (const line of createInterface({ input: running.stdout })) {
    const [what, offset] = [line.split(' ')[0], Number(line.split(' ')[1])];
    if (what === 'committed') told.committed = offset;
    else told[what as 'acked' | 'handled'].add(offset);
    if (what === 'handled' && first < 0) first = offset;
    if (first >= 0 && ++count === lines) running.kill('SIGKILL');
  }
  await exited;
  return first;
}

test('a group goes on where it was after the process was killed', () =>
  withDirectory(async (dataDir) => {
    const told: Told = { acked: new Set(), handled: new Set(), committed: 0 };
    for (let kill = 0; kill < KILLS; kill++) {
      const { committed } = told;
      const first = await runAndKill(dataDir, told, 200 + dice.below(500));
      assert.ok(first >= committed, `${first} was handled again, and ${committed} committed`);
    }
    assert.ok(told.committed > 0);
    const cluster = await Cluster.start({ brokers: 3, dataDir, config: LONG_SESSION });
    try {
      void cluster.consumer({ group: 'g', topics: 't' }).run(({ offset }) => void told.handled.add(offset));
      await until('everything is handled', () => [...told.acked].every((offset) => told.handled.has(offset)));
    } finally {
      await cluster.close();
    }
  }));

test.run();
