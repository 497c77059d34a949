// time limit: 480 s
// real threads
// Calibrates the benchmark through its command line: a known fault must show in its figures. Times have only lower
// bounds, so that a busy machine cannot fail these tests.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { benchmarkModule, savedReport } from '../../bench/options.ts';
import { medianOf, wrongOf } from '../../bench/report/report.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { withPlanted } from '../sim/planted-tree.ts';
import { testWithPosix } from '../tools/platform.ts';

const BUILT = fileURLToPath(new URL('../../', import.meta.url));

interface CommandOptions {
  readonly built?: string;
  readonly env?: NodeJS.ProcessEnv;
  /** Sends SIGINT a moment after the progress has shown this text. */
  readonly interruptAt?: string;
}

async function command(cwd: string, args: string, { built = BUILT, env, interruptAt }: CommandOptions = {}) {
  const child = spawn(process.execPath, [join(built, 'bench/main.js'), ...args.split(' ')], { cwd, env });
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.setEncoding('utf8').on('data', (text: string) => {
      output += text;
      if (interruptAt && text.includes(interruptAt)) setTimeout(() => child.kill('SIGINT'), 1_500);
    });
  const [code] = await once(child, 'close');
  return { code, output };
}

/** Runs one short round of each row, and expects this exit code. */
async function measure(cwd: string, args: string, expectedCode = 0, options?: CommandOptions) {
  const { code, output } = await command(cwd, `--quick --rounds 1 --out out ${args}`, options);
  assert.is(code, expectedCode, output);
  assert.not.match(output + readFileSync(join(cwd, 'out/index.html')), /NaN|Infinity|undefined/);
  return { ...savedReport(join(cwd, 'out/run.json')), output };
}

/** On a busy machine, a paused broker must not be fenced early. */
const LONG_SESSION = '--config broker.session.timeout.ms=60000';

test('a follower that is paused for a tenth of a round shows in lag p99, in the process and over TCP', () =>
  withDirectory(async (cwd) => {
    const args = `--over in-process,tcp --rate 1000 --seconds 4 --fault pause-follower --fault-seconds 0.4 ${LONG_SESSION}`;
    const { results } = await measure(cwd, args);
    assert.is(results.length, 2);
    for (const { scenario, lagMs, latencyMs, timeline } of results) {
      assert.ok(
        Number(lagMs?.p99) >= 200 && Number(latencyMs?.p99) >= 200,
        JSON.stringify([lagMs, latencyMs]),
      );
      assert.ok(timeline?.behind.some(([, records]) => records > 0));
      assert.ok(existsSync(join(cwd, 'out', `${scenario}.lag.hgrm`)));
    }
  }));

test('a follower that leaves the ISR is flagged, in the process and over TCP', () =>
  withDirectory(async (cwd) => {
    const { results, output } = await measure(
      cwd,
      '--over in-process,tcp --rate 1000 --fault kill-follower --fault-seconds 0.2',
    );
    assert.equal(
      results.map(({ hasIsrShrunk }) => hasIsrShrunk),
      [true, true],
    );
    assert.match(output, /in the process .*ISR shrank.*\n.*over TCP .*ISR shrank/);
  }));

/** The size of a backlog with --quick. */
const BACKLOG_BYTES = 32 << 20;

test('retention deletes a backlog within a round, and the measured records are still identified', () =>
  withDirectory(async (cwd) => {
    const { results, output } = await measure(cwd, '--brokers 1 --rate 100 --beside retention');
    const [{ rounds, isOnlyCounted }] = results;
    assert.is(isOnlyCounted, false);
    assert.ok(Number(rounds[0].otherWork?.bytes) > BACKLOG_BYTES / 2, output);
    assert.match(output, 'other work, MB');
  }));

test('a replay, a move and bulk each get work done, and without dd the reads are reported as warm', () =>
  withDirectory(async (cwd) => {
    // In one run, the three rows would share a time limit, which a slow machine reaches.
    for (const [work, read] of [['replay', 'warm'], ['move', 'warm'], ['bulk']]) {
      const args = `--over tcp --rate 100 --beside ${work} --seconds 2 --dir .`;
      const { results } = await measure(cwd, args, 0, { env: { ...process.env, PATH: cwd } });
      const [{ otherWork }] = results[0].rounds;
      assert.equal([Number(otherWork?.bytes) > 0, otherWork?.read], [true, read], work);
    }
    assert.equal(readdirSync(cwd), ['out']);
  }));

const LOST_RECORD = {
  name: 'a producer acknowledges its second record, but writes its first record again instead',
  module: 'engine/client/producer',
  find: 'return this.#send(topic, record, this.#encoder, extraArgument);',
  replace:
    'if (Buffer.from(record.value).readInt32BE() === 1) record.value[3] = 0; return this.#send(topic, record);',
};

test('a lost record fails the run, in the process and over TCP, although a duplicate keeps the count right', () =>
  withPlanted(LOST_RECORD, (built) =>
    withDirectory(async (cwd) => {
      for (const over of ['in-process', 'tcp']) {
        const run = await measure(cwd, `--brokers 1 --rate 1000 --seconds 0.1 --over ${over}`, 1, { built });
        assert.equal([wrongOf(run).length, run.results], [1, []]);
      }
    }),
  ));

test('a rate in percent, batches, compression and consumers are measured together', () =>
  withDirectory(async (cwd) => {
    const args =
      '--brokers 1 --rate 25% --callers 2 --batch 20 --linger 5 --producers 2 --compression lz4 --consumers 2 --durability memory';
    const [full, quarter] = (await measure(cwd, `${args} --seconds 0.3`)).results;
    assert.ok(Math.abs(Number(quarter.rounds[0].offered) - medianOf(full) / 4) <= 1.01);
    assert.is(full.deliveryMs?.count, 2 * full.records);
    assert.ok(Number(full.latencyMs?.p50) >= 4, 'calls wait for the linger');
    assert.ok(
      Number(full.compressionRatio) > 1.2 && Number(full.compressionRatio) < 5,
      `${full.compressionRatio}`,
    );
  }));

test('a payload is synced in a subdirectory of --dir, which alone is removed, and two runs are compared', () =>
  withDirectory(async (cwd) => {
    mkdirSync(join(cwd, 'disk'));
    writeFileSync(join(cwd, 'disk/lines'), '12345\r\n\n1234567\n');
    const args =
      '--replicas 2 --partitions 2 --config min.insync.replicas=2 --durability fsync --dir disk --payload disk/lines --callers 1 --batch 512 --seconds 0.1';
    const [{ valueBytes = 0, isOnlyCounted }] = (await measure(cwd, args)).results;
    assert.equal(
      [Math.round(valueBytes), isOnlyCounted, readdirSync(join(cwd, 'disk'))],
      [4 + 6, false, ['lines']],
    );
    assert.match(
      (await measure(cwd, `${args} --compare out/run.json`)).output,
      /records\/s.*[%×].*\n.*latency p99.*[%×].*\n.*lag p99.*[%×]/,
    );
  }));

test('failed sends fail the run, which prints their error', () =>
  withDirectory(async (cwd) => {
    const { output } = await measure(
      cwd,
      '--brokers 1 --rate 100 --seconds 0.1 --config max.message.bytes=200',
      1,
    );
    assert.match(output, 'MESSAGE_TOO_LARGE');
  }));

testWithPosix('signals')('Ctrl-C prints the part of an unbroken round that was measured', () =>
  withDirectory(async (cwd) => {
    const { results, isPartial } = await measure(
      cwd,
      '--fault kill-follower --rate 100 --seconds 300 --dir .',
      130,
      {
        interruptAt: 'round 1',
      },
    );
    assert.ok(isPartial && results[0].records > 0 && results[0].timeline);
    assert.equal(readdirSync(cwd), ['out']);
  }),
);

// A process that outlived the command would keep its output open, and this test would not end.
testWithPosix('signals')('Ctrl-C ends the other work, and removes its files', () =>
  withDirectory(async (cwd) => {
    await measure(cwd, '--brokers 1 --rate 100 --beside bulk --seconds 300 --dir .', 130, {
      interruptAt: 'round 1',
    });
    assert.equal(readdirSync(cwd), ['out']);
  }),
);

testWithPosix('signals')('Ctrl-C before the first round leaves an earlier run in --out alone', () =>
  withDirectory(async (cwd) => {
    writeFileSync(join(cwd, 'run.json'), 'earlier');
    const { code } = await command(cwd, '--brokers 1 --over tcp --out .', { interruptAt: 'warms up' });
    assert.equal([code, readFileSync(join(cwd, 'run.json'), 'utf8')], [130, 'earlier']);
  }),
);

test('a bad or repeated file, or a number with a comma, is rejected with its option, before anything is written', () =>
  withDirectory(async (cwd) => {
    writeFileSync(join(cwd, 'empty'), '\n');
    writeFileSync(join(cwd, 'lines'), 'a\n');
    for (const args of [
      '--payload empty',
      '--dir empty',
      '--payload lines --payload lines',
      '--dir . --dir .',
      '--size 1,024',
    ]) {
      const { code, output } = await command(cwd, `${args} --out out`);
      assert.equal(
        [code, output.includes(args.split(' ')[0]), readdirSync(cwd)],
        [2, true, ['empty', 'lines']],
      );
    }
  }));

test('the benchmarks that --help lists exist, and get the arguments after their names', async () => {
  const names =
    (await command(BUILT, '--help')).output.split('Other benchmarks')[1].match(/(?<=^ {2})\w+/gm) ?? [];
  assert.is(names.length, 9);
  for (const name of names) assert.ok(existsSync(join(BUILT, 'bench', benchmarkModule(name))), name);
  assert.match((await command(BUILT, 'steps --help')).output, /^npm run bench -- steps/);
});

test('--help prints no error if its output is closed', async () => {
  const child = spawn(process.execPath, [join(BUILT, 'bench/main.js'), '--help']);
  child.stdout.destroy();
  const [err, [code]] = await Promise.all([text(child.stderr), once(child, 'close')]);
  assert.equal([code, err], [0, '']);
});

test('a peer that is not installed is named before anything is measured, and the other rows still run', () =>
  withDirectory(async (cwd) => {
    const peers = ['jobs1.bullmq', 'java.kafka', 'librdkafka3.tidemark'];
    const env = { ...process.env, PATH: cwd };
    const { results, skipped, output } = await measure(cwd, `--only limit.3,${peers}`, 0, { env });
    assert.equal([results.length, Object.keys(skipped).sort()], [1, peers.toSorted()]);
    for (const name of peers) assert.match(output.slice(0, output.indexOf('warms up')), name);
  }));

test.run();
