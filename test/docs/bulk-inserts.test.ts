// The recipes for bulk inserts in log/consumers.md, under load and on simulated time.
import { EventEmitter } from 'node:events';
import { Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { compileFunction } from 'node:vm';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { ReadRecord } from '../../src/index.ts';
import { numbered } from '../cluster/helpers.ts';
import { sleep, until, withCluster } from '../sim/scenarios/fixtures.ts';
import { texts } from '../threads/consumer-fixtures.ts';
import { examplesOf, readPage } from '../tools/examples.ts';

const RECORDS = 6_000;
const INSERT_MS = 20;

/** Runs the consumer's part of the first example under a heading, with these variables. */
function runRecipe(heading: string, variables: object): Promise<void> {
  const [{ program }] = examplesOf(readPage('log/consumers.md').split(`# ${heading}\n`)[1]);
  const recipe = program.slice(program.indexOf('const consumer'), program.indexOf('await cluster.close'));
  const run = compileFunction(`return (async () => { ${recipe} })()`, Object.keys(variables));
  return run(...Object.values(variables));
}

for (const heading of ['Bulk inserts', 'Shut down a buffer', 'Shut down a pipeline'])
  test(`"${heading}" stores each record once, through several deployments`, () =>
    withCluster({ brokers: 1 }, async (cluster, { strand }) => {
      const producer = cluster.producer();
      for (let n = 0; n < RECORDS; n += 200) await producer.sendBatch('orders', numbered(200, 0, n));
      const stored: string[] = [];
      const process = new EventEmitter();
      const variables = {
        cluster,
        process,
        Writable,
        pipeline,
        setTimeout: sleep,
        setInterval: (callback: () => void, ms: number) => strand.clock.every(ms, callback),
        clearInterval: (cancel: () => void) => cancel(),
        async insert(records: ReadRecord[]) {
          await sleep(INSERT_MS);
          stored.push(...records.map(({ value }) => String(value)));
        },
      };
      let deployments = 0;
      for (; stored.length < RECORDS; deployments++) {
        const before = stored.length;
        const running = runRecipe(heading, variables);
        await until('records are stored', () => stored.length > before);
        await sleep(INSERT_MS / 2);
        process.emit('SIGTERM');
        await running;
      }
      assert.is(stored.join(), texts(RECORDS).join());
      assert.ok(deployments >= 3, `${deployments} deployments`);
    }));

test.run();
