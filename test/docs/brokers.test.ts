// time limit: 240 s
// real threads
// Runs the script of the guide to brokers as it stands, except for its ports, while a client writes records.
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { tidemark } from '../cli/fixtures.ts';
import { program, withServer } from '../cli/program-fixtures.ts';
import { sleep, until } from '../threads/fixtures.ts';
import { examplesOf, readPage } from '../tools/examples.ts';

const SCRIPT_LIMIT_MS = 150_000;
const PARTITIONS = 3;
/** Keeps the load steady without taking a whole core. */
const SEND_INTERVAL_MS = 50;

const [start, script, ...others] = examplesOf(readPage('operations/brokers.md'), 'sh');

/** Not every machine has curl. */
const COMMANDS = `set -eo pipefail
npx() { shift; "$NODE" "$PROGRAM" "$@"; }
curl() { "$NODE" -e 'fetch(process.argv[1]).then((r) => r.text()).then((t) => process.stdout.write(t))' "$3"; }
`;

test('the script prints what the guide says, and no acknowledged record is lost meanwhile', () => {
  assert.equal(others, []);
  const args = start.program.trim().replace('--http', '--http 0').split(' ').slice(3);
  // No broker is fenced, however slow the machine is.
  return withServer(
    [...args, '--config', 'broker.session.timeout.ms=120000'],
    async ({ bootstrap, brokers, http }) => {
      const client = await connect({ brokers });
      try {
        await client.admin.createTopic('load', {
          partitions: PARTITIONS,
          config: { 'min.insync.replicas': 2 },
        });
        const producer = client.producer({ acks: 'all' });
        const acknowledged = new Map<string, string>();
        let isOver = false;
        const write = async (): Promise<void> => {
          for (let sent = 0; !isOver; await sleep(SEND_INTERVAL_MS)) {
            const records = Array.from({ length: 30 }, () => ({ key: `${sent}`, value: `${sent++}` }));
            for (const [n, { partition, offset }] of (await producer.sendBatch('load', records)).entries())
              acknowledged.set(`${partition} ${offset}`, records[n].value);
          }
        };
        const run = async (): Promise<void> => {
          const lines = script.program
            .replace(/(?<=BOOTSTRAP=).*/, bootstrap)
            .replace('http://127.0.0.1:8080', `${http}`);
          const env = { ...process.env, NODE: process.execPath, PROGRAM: program };
          const ended = await promisify(execFile)('bash', ['-c', COMMANDS + lines], {
            env,
            timeout: SCRIPT_LIMIT_MS,
          });
          // Which broker leads depends on the other topic.
          const anyLeader = (text = ''): string =>
            text.replace(/^Broker \d (?=was killed|runs)/gm, '').trimEnd();
          assert.equal([anyLeader(ended.stdout), ended.stderr], [anyLeader(script.output), '']);
          const verified = await tidemark('topics', 'verify', 'load', '--bootstrap', bootstrap);
          assert.is(verified.exitCode, 0, verified.out + verified.err);
          const before = acknowledged.size;
          await until('records are still acknowledged', () => acknowledged.size > before);
        };
        await Promise.all([
          write(),
          run().finally(() => {
            isOver = true;
          }),
        ]);

        const stored = new Map<string, string>();
        for (let partition = 0; partition < PARTITIONS; partition++) {
          for (let offset = 0, end = 1; offset < end; ) {
            const { records, nextOffset, hwm } = await client.read('load', { partition, offset });
            for (const record of records) stored.set(`${partition} ${record.offset}`, `${record.value}`);
            [offset, end] = [nextOffset, hwm];
          }
        }
        assert.equal(
          [...acknowledged].filter(([place, value]) => stored.get(place) !== value),
          [],
        );
        assert.is(stored.size, acknowledged.size);
      } finally {
        await client.close();
      }
    },
  );
});

test.run();
