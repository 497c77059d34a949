// time limit: 240 s
// real threads
// What the other processes see when the host is alive, but does not respond.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  type Client,
  Cluster,
  connect,
  type Job,
  openQueue,
  type TidemarkError,
} from '../../../src/index.ts';
import { program } from '../../cli/program-fixtures.ts';
import { allInSync, LONG_SESSION, sleep, until } from '../../threads/fixtures.ts';
import { testWithPosix } from '../../tools/platform.ts';
import { isSampled } from '../../tools/quick.ts';
import { partitionOf } from '../helpers.ts';
import { collecting, eventually, withSharing } from './process-fixtures.ts';

const LIMIT_MS = 1_000;
/**
 * A full run holds the calls to their limits. In the gate, where the machine may be busy, they only have to end before
 * the default timeouts of 30 seconds and more.
 */
const [TIMED_OUT_MS, CLOSED_MS] = isSampled ? [20_000, 20_000] : [4_000, 10_000];
const RECORD = { value: 'v' };
const ignore = (): void => undefined;
const never = (): Promise<never> => new Promise(ignore);

type Call = () => Promise<unknown>;

/** Resolves to the codes of the calls' errors. It counts ticks, so that a stall of this process is not counted. */
async function outcomesWithin(limitMs: number, calls: Record<string, Call>): Promise<Record<string, string>> {
  const outcomes = Object.fromEntries(Object.keys(calls).map((name) => [name, 'pending']));
  for (const [name, call] of Object.entries(calls))
    void call()
      .then(
        () => 'resolved',
        (error: TidemarkError) => (typeof error.code === 'string' ? error.code : error.name),
      )
      .then((outcome) => Object.assign(outcomes, { [name]: outcome }));
  for (let ms = 0; ms < limitMs && Object.values(outcomes).includes('pending'); ms += 250) await sleep(250);
  return { ...outcomes };
}

function allBut(expected: RegExp, outcomes: Record<string, string>): [string, string][] {
  return Object.entries(outcomes).filter(([, outcome]) => !expected.test(outcome));
}

/** Resolves to a consumer that has processed a record, and has not committed it. */
async function consumerOf(client: Client, group: string, signal?: AbortSignal) {
  const consumer = client.consumer({ group, topics: 't', from: 'earliest', commitEveryMs: 600_000, signal });
  consumer.on('warning', ignore);
  let ended: Promise<void> | undefined;
  await new Promise<void>((resolve) => {
    ended = consumer.run(() => resolve()).catch(ignore);
  });
  return Object.assign(consumer, { ended: ended as Promise<void> });
}

/** Resolves to a worker whose handler never settles. */
async function busyWorkerOf(queue: ReturnType<Client['queue']>) {
  await queue.on('warning', ignore).send('a');
  const worker = queue.process(never);
  await until('the job runs', () => worker.running === 1);
  return worker;
}

/** The calls to make while the host is paused, by how they have to end. */
type Calls = Record<'failing' | 'ending' | 'lost' | 'closes', Record<string, Call>>;

/** Gives clients work of each kind, and resolves to the calls that have to end in time. */
async function callsOf(open: (options?: { deliveryTimeoutMs: number }) => Promise<Client>): Promise<Calls> {
  const patient = await open();
  const hurried = await open({ deliveryTimeoutMs: LIMIT_MS });
  const [busy, idle] = [await open(), await open()];
  const producer = patient.producer();
  await producer.send('t', RECORD);
  const [known, watched] = [hurried.queue('known'), hurried.queue('watched').on('warning', ignore)];
  const [sending, closing] = [patient.queue('known'), patient.queue('watched')];
  const id = await sending.send('a');
  await closing.ready();
  await patient.queue('reporting').send('a');
  const job = await new Promise<Job>((resolve) => {
    const queue = hurried.queue('reporting').on('warning', ignore);
    queue.process((running) => Promise.resolve(resolve(running)).then(never));
  });
  await Promise.all([eventually(() => known.ready()), eventually(() => watched.ready())]);
  const abort = new AbortController();
  const [consumer, limitedConsumer, abortedConsumer, committing, worker, limitedWorker] = await Promise.all([
    consumerOf(patient, 'a'),
    consumerOf(patient, 'b'),
    consumerOf(patient, 'c', abort.signal),
    consumerOf(hurried, 'd'),
    busyWorkerOf(patient.queue('one')),
    busyWorkerOf(patient.queue('other')),
    busyWorkerOf(busy.queue('busy')),
    consumerOf(busy, 'e'),
  ]);
  const limited = patient.producer({ deliveryTimeoutMs: LIMIT_MS });
  const limit = { timeoutMs: LIMIT_MS };
  const failing: Record<string, Call> = {
    send: () => limited.send('t', RECORD),
    'send to a new topic': () => patient.producer({ deliveryTimeoutMs: LIMIT_MS }).send('new', RECORD),
    sendBatch: () => hurried.producer().sendBatch('new', [RECORD]),
    transaction: () =>
      patient.producer({ transactionTimeoutMs: LIMIT_MS }).transaction((tx) => tx.send('t', RECORD)),
    read: () => patient.read('t', { partition: 0, offset: 0, ...limit }),
    'read of a new topic': () => patient.read('new', { partition: 0, offset: 0, ...limit }),
    'read of a new partition': () => patient.read('t', { partition: 1, offset: 0, ...limit }),
    commit: () => committing.commit(),
    createTopic: () => patient.admin.createTopic('new', limit),
    deleteRecords: () => patient.admin.deleteRecords('t', { 0: 0 }, limit),
    listTopics: () => hurried.admin.listTopics(),
    listGroups: () => hurried.admin.listGroups(),
    describeGroup: () => hurried.admin.describeGroup('a'),
    deleteGroup: () => hurried.admin.deleteGroup('x'),
    deleteOffsets: () => hurried.admin.deleteOffsets('x', 't'),
    resetOffsets: () => hurried.admin.resetOffsets('x', { to: 'latest' }),
    'queue.ready': () => hurried.queue('new').ready(),
    'queue.send': () => known.send('a'),
    'queue.send to a new queue': () => hurried.queue('newer').send('a'),
    'queue.send after on': () => watched.on('completed', ignore).send('a'),
    'queue.get': () => known.get(id),
    'queue.list': () => known.list(),
    'queue.stats': () => known.stats(),
    'queue.settings': () => known.settings(),
    'queue.schedules': () => known.schedules(),
    'queue.cancel': () => known.cancel(id),
    'queue.pause': () => known.pause(),
    'queue.schedule': () => known.schedule('s', { everyMs: 60_000 }, 'a'),
    'queue.idle': () => hurried.queue('known').idle(),
    'queue.result': () => sending.result(id, { signal: AbortSignal.timeout(LIMIT_MS) }),
  };
  const ending: Record<string, Call> = {
    'job.progress': () => job.progress(1),
    flush: () => limited.flush(),
    'consumer.close': () => limitedConsumer.close(limit),
    'worker.close': () => limitedWorker.close(limit),
    'client.close': () => idle.close(),
  };
  const lost: Record<string, Call> = {
    'send before producer.close': () => producer.send('t', RECORD),
    'send before queue.close': () => closing.send('a'),
    'send before client.close': () => busy.producer().send('t', RECORD),
  };
  const closes: Record<string, Call> = {
    'producer.close': () => producer.close(),
    'consumer.close': () => consumer.close(),
    "a consumer's signal": () => {
      abort.abort();
      return abortedConsumer.ended;
    },
    'worker.close': () => worker.close(),
    'queue.close': () => closing.close(),
    'client.close': () => busy.close(),
  };
  return { failing, ending, lost, closes };
}

/** Makes the calls, and resolves to those that have not ended as they should. */
async function violationsOf({ failing, ending, lost, closes }: Calls): Promise<[string, string][]> {
  const violations = await Promise.all([
    outcomesWithin(TIMED_OUT_MS, failing).then((all) =>
      allBut(
        /(HOST|QUEUE)_UNAVAILABLE|REQUEST_TIMED_OUT|TRANSACTION_ABORTABLE|BROKER_FAILED|TimeoutError/,
        all,
      ),
    ),
    outcomesWithin(TIMED_OUT_MS, ending).then((all) => allBut(/resolved/, all)),
    outcomesWithin(CLOSED_MS, lost).then((all) =>
      allBut(/(HOST|QUEUE)_UNAVAILABLE|REQUEST_TIMED_OUT|CLOSED/, all),
    ),
    outcomesWithin(CLOSED_MS, closes).then((all) => allBut(/resolved/, all)),
  ]);
  return violations.flat();
}

const CONFIG = { 'offsets.topic.num.partitions': 1, ...LONG_SESSION };

const starts: (() => Promise<void>)[] = [];

/** Most of each test is waiting for the product's timeouts, so the first one to run starts them all. */
function sideBySide(name: string, run: () => Promise<void>, needsSignals = false): void {
  const add = needsSignals ? testWithPosix('SIGSTOP') : test;
  let running: Promise<void> | undefined;
  const start = (): Promise<void> => {
    running ??= run();
    return running;
  };
  if (!needsSignals || process.platform !== 'win32') starts.push(start);
  add(name, () => {
    for (const each of starts) each().catch(ignore);
    return start();
  });
}

sideBySide(
  'with a paused host, each call ends by its timeout or signal, and each close() within ten seconds',
  () =>
    withSharing(async ({ dataDir, start, open }) => {
      const host = await start({ host: { config: CONFIG } });
      const calls = await callsOf((options) => open({ host: false, ...options }));
      const client = await open({ host: false });
      const opened = await openQueue('opened', { dataDir, host: false });
      await busyWorkerOf(opened);
      calls.failing.connect = () => open({ hostTimeoutMs: LIMIT_MS });
      calls.ending.health = () => client.health();
      calls.lost['send before the close of an opened queue'] = () => opened.send('a');
      calls.closes['close of an opened queue'] = () => opened.close();
      await host.pause();
      const violations = await violationsOf(calls);
      host.resume();
      await opened.close();
      assert.equal(violations, []);
      await client.producer().send('t', RECORD);
    }),
  true,
);

sideBySide(
  'an error suggests stopping the host only after five seconds',
  () =>
    withSharing(async ({ start, open }) => {
      const host = await start({ host: { config: CONFIG } });
      const { admin } = await open({ host: false });
      await host.pause();
      const errors = await Promise.all(
        [250, 5_000].map((timeoutMs) => admin.createTopic('new', { timeoutMs }).catch((error) => error)),
      );
      host.resume();
      assert.equal(
        errors.map(({ code, message }) => `${code} ${/\bstop\b/.test(message)}`),
        ['HOST_UNAVAILABLE false', 'HOST_UNAVAILABLE true'],
      );
    }),
  true,
);

sideBySide(
  'the same holds over TCP',
  () =>
    withSharing(async ({ start }) => {
      const host = await start({ host: { config: CONFIG, listen: { port: 0 } } });
      const brokers = [await host.run<string>('return (await client.status()).brokers[0].endpoint')];
      const clients: Client[] = [];
      try {
        const calls = await callsOf(
          async (options) => clients[clients.push(await connect({ brokers, ...options })) - 1],
        );
        await host.pause();
        assert.equal(await violationsOf(calls), []);
      } finally {
        host.resume();
        await Promise.all(clients.map((client) => client.close({ timeoutMs: 0 })));
      }
    }),
  true,
);

sideBySide(
  'close() gives up on a host whose disk is full, also over TCP, and that host still lets processes in',
  () =>
    withSharing(async ({ dataDir, open }) => {
      const cluster = await Cluster.start({
        brokers: 3,
        dataDir,
        listen: { port: 0 },
        logger: collecting([]),
        config: LONG_SESSION,
      });
      try {
        const client = await eventually(() => open({ host: false, hostTimeoutMs: 3_000 }));
        const producer = client.producer();
        const remote = await connect({ brokers: [...cluster.addresses] });
        const remoteProducer = remote.producer();
        await producer.send('t', RECORD);
        await remoteProducer.send('t', RECORD);
        await allInSync(cluster);
        const { leader, replicas } = partitionOf(cluster);
        // A disk that is really full stops the quorum too, so the partition keeps its leader and sends are retried.
        for (const id of replicas) if (id !== leader) await cluster.faults.kill(id);
        await cluster.faults.disk(leader, 'full');
        const outcomes = await outcomesWithin(30_000, {
          send: () => producer.send('t', RECORD),
          close: () => client.close(),
          remoteSend: () => remoteProducer.send('t', RECORD),
          remoteClose: () => remote.close(),
        });
        const [send, close] = ['KAFKA_STORAGE_ERROR', 'resolved'];
        assert.equal(outcomes, { send, close, remoteSend: send, remoteClose: close });
        assert.not((await open({ host: false })).isHost);
      } finally {
        await cluster.close().catch(ignore);
      }
    }),
);

sideBySide(
  'while the main thread of the host is busy, opening waits, and close() gives handlers their time',
  () =>
    withSharing(async ({ start, open }) => {
      const host = await start();
      const queue = (await open({ host: false })).queue('q');
      const id = await queue.on('warning', ignore).send('a');
      const worker = queue.process(() => sleep(12_000).then(() => 'done'));
      await until('the job runs', () => worker.running === 1);
      await host.run(
        'setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 13_000))',
      );
      const [late] = await Promise.all([open(), worker.close()]);
      assert.not(late.isHost);
      assert.is((await late.queue('q').get(id))?.result, 'done');
    }),
);

test('a command that hosts serves other processes while its output is not read', () =>
  withSharing(async ({ dataDir, open }) => {
    const first = await open();
    const records = Array.from({ length: 2_000 }, (_, n) => ({ value: String(n).padEnd(1_000) }));
    await first.producer().sendBatch('t', records);
    await first.close();
    const command = spawn(process.execPath, [program, 'consume', 't', '--data', dataDir]);
    try {
      await once(command.stdout, 'readable');
      const client = await open({ deliveryTimeoutMs: 30_000 });
      await client.queue('q').send('a');
      assert.is((await client.status()).processes.host.pid, command.pid);
      assert.ok((await text(command.stdout)) === records.map(({ value }) => `${value}\n`).join(''));
    } finally {
      command.kill('SIGKILL');
    }
  }));

test.run();
