// The programs of check-runtimes.mjs, which run on Bun and Deno with the installed package:
//
//   RUNTIME use-runtime.mjs PROGRAM DIRECTORY
//
// Each prints "passed", and then has to end by itself. None has a time limit of its own.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import process from 'node:process';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { Cluster, openQueue } from 'tidemark';

const [program, dataDir] = process.argv.slice(2);

/** On these runtimes each thread's clock starts at zero, so a broker that starts late seems to be long silent. */
const LATE_MS = 10_000;
/** The time to wait for a broker with a wrong clock to be fenced: more than two broker sessions. */
const FENCING_MS = 5_000;

/** Starts the program 'sender' in another process, and resolves to that process once it has sent its job. */
async function startSender() {
  const flags = 'Deno' in globalThis ? ['run', '-A'] : [];
  const args = [...flags, fileURLToPath(import.meta.url), 'sender', dataDir];
  const sender = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  process.once('exit', () => sender.kill('SIGKILL'));
  const [output] = await Promise.race([once(sender.stdout, 'data'), once(sender, 'exit')]);
  assert.equal(`${output}`.trim(), 'sent');
  return sender;
}

function kill(child) {
  child.kill('SIGKILL');
  return once(child, 'exit');
}

/** Runs jobs until it has seen as many as are expected. */
async function assertProcessed(queue, expected) {
  const values = new Set();
  await new Promise((resolve) => {
    queue.process(({ value }) => {
      if (values.add(value).size === expected.length) resolve();
    });
  });
  assert.deepEqual([...values].sort(), expected);
}

const programs = {
  async sender() {
    const queue = await openQueue('jobs', { dataDir });
    await queue.send('first');
    console.log('sent');
    await sleep(2 ** 30);
  },

  async 'late-start'() {
    await sleep(LATE_MS);
    const queue = await openQueue('jobs', { dataDir });
    await sleep(FENCING_MS);
    await queue.send('late', { delayMs: 500 });
    await assertProcessed(queue, ['late']);
    await queue.close();
  },

  async 'second-process'() {
    const queue = await openQueue('jobs', { dataDir });
    const sender = await startSender();
    await assertProcessed(queue, ['first']);
    await kill(sender);
    await queue.close();
  },

  async takeover() {
    const host = await startSender();
    const queue = await openQueue('jobs', { dataDir });
    await kill(host);
    await queue.send('second');
    await assertProcessed(queue, ['first', 'second']);
    await queue.close();
  },

  // A start prepares the thread of broker 1 before it reads the directory, and ends that thread if there is no such broker.
  async 'unused-threads'() {
    await (await Cluster.start({ dataDir, brokerIds: [2] })).close();
    await (await Cluster.start({ dataDir })).close();
  },

  // The broker that restarts is much younger than the others, and must not be taken for a hung one.
  async failover() {
    const cluster = await Cluster.start({ dataDir, brokers: 3 });
    const producer = cluster.producer();
    const partition = () => cluster.status().topics.find(({ name }) => name === 'events').partitions[0];
    await producer.send('events', { value: 'before' });
    // On a busy machine, a follower may have left the ISR for a moment.
    while (partition().isr.length < 3) await sleep(50);
    const { leader } = partition();
    await cluster.faults.kill(leader);
    await producer.send('events', { value: 'during' });
    assert.notEqual(partition().leader, leader);
    await sleep(Math.max(0, LATE_MS - performance.now()));
    await cluster.faults.restart(leader);
    await sleep(FENCING_MS);
    while (partition().isr.length < 3) await sleep(50);
    await producer.send('events', { value: 'after' });
    const values = [];
    for await (const { value } of cluster.consumer({ group: 'readers', topics: 'events' }))
      if (values.push(`${value}`) === 3) break;
    assert.deepEqual(values, ['before', 'during', 'after']);
    await cluster.close();
  },
};

await programs[program]();
console.log('passed');
