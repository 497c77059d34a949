// The lifecycle of a cluster as its users drive it: public calls in random order, with a model that knows what must hold.
//
// A run is a list of steps. Each has a name and two numbers, from which it chooses its topic or broker among those that
// there are. So every part of a list is a run too, and one that fails can be shrunk to the steps that matter.
import { type ChildProcess, fork } from 'node:child_process';
import {
  closeSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  readSync,
  rmSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { type Client, connect } from '../../../src/index.ts';
import { logPath } from '../../engine/data-directory/directory-fixtures.ts';
import type { Random } from '../../engine/log/seeded-random.ts';
import { freePorts } from '../../threads/fixtures.ts';
import { takeCrashes } from '../crashes.ts';
import { type CallName, calls, describeError, type Place } from './calls.ts';
import type { OwnerCallName, Request, Response } from './host.ts';

const TOPICS = ['t0', 't1', 't2'];
const MAX_BROKERS = 5;
const HOUR_MS = 3_600_000;
/** No call may take longer, whatever happened before it. */
const CALL_LIMIT_MS = 15_000;
/** A new process has to check its files first. */
const START_LIMIT_MS = 30_000;

export interface Step {
  readonly name: string;
  readonly a: number;
  readonly b: number;
}

interface Topic {
  partitions: number;
  /** A topic of this name had more partitions. A client over TCP may not know yet that it was deleted. */
  readonly isNarrower: boolean;
  /** Acknowledged values, with their places. */
  readonly places: Map<string, Place>;
  /** Values of committed transactions, whose offsets are unknown. */
  readonly committed: Set<string>;
  readonly aborted: Set<string>;
  /** Values of a failed `sendBatch`, which may have written some of them. */
  readonly uncertain: Set<string>;
  /** What the group has got. */
  readonly delivered: Set<string>;
}

const mayHave = ({ places, committed, uncertain }: Topic, value: string): boolean =>
  places.has(value) || committed.has(value) || uncertain.has(value);

type Act = (run: LifecycleRun, a: number, b: number) => Promise<void>;

/** How often each step is drawn, and what it does. A step that cannot be taken now does nothing. */
const STEPS: Readonly<Record<string, readonly [weight: number, act: Act]>> = {
  create: [6, (run, a, b) => run.createTopic(TOPICS[a % TOPICS.length], 1 + (b % 4))],
  delete: [3, (run, a) => run.withTopic(a, (name) => run.deleteTopic(name))],
  'make-again': [
    4,
    (run, a, b) =>
      run.withTopic(a, async (name) => {
        await run.deleteTopic(name);
        await run.createTopic(name, 1 + (b % 4));
      }),
  ],
  widen: [
    2,
    (run, a) =>
      run.withTopic(a, async (name, topic) => {
        topic.partitions += 1;
        await run.call('createPartitions', name, topic.partitions);
      }),
  ],
  'small-segments': [1, (run, a) => run.withTopic(a, (name) => run.call('setSegmentBytes', name, 16_384))],
  send: [16, (run, a, b) => run.withTopic(a, (name, topic) => run.send(name, topic, 1 + (b % 200)))],
  transact: [5, (run, _, b) => run.transact(b % 3 > 0)],
  consume: [8, (run, a) => run.withTopic(a, (name, topic) => run.consume(name, topic))],
  read: [4, (run, a) => run.withTopic(a, (name, topic) => run.compare(name, topic))],
  work: [6, (run, a, b) => run.work(`q${a % 2}`, 1 + (b % 30))],
  'stop-broker': [4, (run, a) => run.takeDown('stopBroker', a)],
  'kill-broker': [6, (run, a) => run.takeDown('kill', a)],
  'start-broker': [8, (run) => run.bringBack()],
  'replace-broker': [
    2,
    async (run, a) => {
      if (run.down !== undefined || run.brokers.length >= MAX_BROKERS) return;
      const added = (await run.own('addBroker')) as number;
      const [gone] = run.brokers.splice(a % run.brokers.length, 1, added);
      await run.own('removeBroker', gone);
      // The client hears of the new broker before all that it knows are gone.
      await run.call('listTopics');
      await run.call('listTopics');
    },
  ],
  'full-disk': [2, (run, a) => run.fillDisk(a)],
  'flip-bit': [2, (run, a, b) => run.withTopic(a, (name, topic) => run.flipBit(name, topic, b))],
  trim: [2, (run, a, b) => run.withTopic(a, (name, topic) => run.trim(name, topic, b))],
  'step-clock': [2, async (run, a) => run.stepClock(((a % 5) - 2) * HOUR_MS)],
  'start-again': [2, (run) => run.startAgain('close')],
  'kill-process': [3, (run) => run.startAgain('SIGKILL')],
  // Something happens to the cluster while it is busy.
  'under-load': [
    8,
    async (run, a, b) => {
      await Promise.all([
        STEPS[UNDER_LOAD[b % UNDER_LOAD.length]][1](run, a, b),
        run.work(`q${a % 2}`, 50),
        ...[0, 1].map((n) =>
          run.withTopic(a + n, async (name, topic) => {
            for (let round = 0; round < 20; round++) await run.send(name, topic, 20);
          }),
        ),
      ]);
    },
  ],
};

const UNDER_LOAD = [
  'widen',
  'stop-broker',
  'kill-broker',
  'start-broker',
  'replace-broker',
  'full-disk',
  'step-clock',
];

const NAMES = Object.entries(STEPS).flatMap(([name, [weight]]) => Array<string>(weight).fill(name));

export function drawStep(random: Random): Step {
  return { name: NAMES[random(NAMES.length)], a: random(1_000), b: random(1_000) };
}

function requireNoCrash(): void {
  const [crash] = takeCrashes();
  if (crash !== undefined) throw new Error(`a broker has crashed: ${crash.message}`);
}

function flipBitAt(path: string, position: number): void {
  const file = openSync(path, 'r+');
  const byte = Buffer.alloc(1);
  readSync(file, byte, 0, 1, position);
  byte[0] ^= 1;
  writeSync(file, byte, 0, 1, position);
  closeSync(file);
}

/** A cluster in a process of its own, its users in this one, and what must hold. */
export class LifecycleRun {
  readonly #directory = mkdtempSync(join(tmpdir(), 'tidemark-lifecycle-'));
  readonly #port: number;
  readonly #topics = new Map<string, Topic>();
  /** The most partitions that a topic of each name has had. */
  readonly #widest = new Map<string, number>();
  readonly #waiting = new Map<number, (response: Response) => void>();
  #host: ChildProcess | undefined;
  #client: Client | undefined;
  /** Requests to the host. */
  #requests = 0;
  #values = 0;
  #isOverTcp = false;
  /** The brokers that the cluster has. */
  brokers: number[] = [1, 2, 3];
  /** The broker that was stopped or killed. */
  down: number | undefined;
  /** The call that took longest. */
  longest = { name: '', tookMs: 0 };

  private constructor(port: number) {
    this.#port = port;
  }

  /** Rejects with what should not have happened, while it is used or in the checks that follow. */
  static async execute(use: (run: LifecycleRun) => Promise<void>): Promise<LifecycleRun> {
    const run = new LifecycleRun(await freePorts());
    try {
      run.stepClock(0);
      await run.#start();
      await use(run);
      await run.#settle();
      return run;
    } finally {
      await run.#end();
      requireNoCrash();
    }
  }

  apply({ name, a, b }: Step): Promise<void> {
    return STEPS[name][1](this, a, b).then(requireNoCrash);
  }

  withTopic(a: number, act: (name: string, topic: Topic) => Promise<unknown>): Promise<void> {
    const all = [...this.#topics];
    if (all.length === 0) return Promise.resolve();
    return act(...all[a % all.length]).then(() => undefined);
  }

  async createTopic(name: string, partitions: number): Promise<void> {
    if (this.#topics.has(name)) return;
    await this.call('createTopic', name, partitions);
    this.#topics.set(name, {
      partitions,
      isNarrower: partitions < (this.#widest.get(name) ?? 0),
      places: new Map(),
      committed: new Set(),
      aborted: new Set(),
      uncertain: new Set(),
      delivered: new Set(),
    });
  }

  async deleteTopic(name: string): Promise<void> {
    this.#widest.set(name, Math.max(this.#widest.get(name) ?? 0, this.#topics.get(name)?.partitions ?? 0));
    await this.call('deleteTopic', name);
    this.#topics.delete(name);
  }

  async send(name: string, topic: Topic, count: number): Promise<void> {
    let values = this.#newValues(count);
    const sent = this.call('send', name, values).catch((error) => {
      if (!topic.isNarrower || !String(error).includes('was deleted')) throw error;
      for (const value of values) topic.uncertain.add(value);
      values = this.#newValues(count);
      return this.call('send', name, values);
    });
    const places = (await sent) as Place[];
    for (const [n, value] of values.entries()) topic.places.set(value, places[n]);
  }

  async transact(isCommitted: boolean): Promise<void> {
    if (this.#topics.size === 0) return;
    const [value] = this.#newValues(1);
    const attempt = () => this.call('transact', [...this.#topics.keys()], value, isCommitted);
    await attempt().catch((error) => {
      const mayBeStale = [...this.#topics.values()].some(({ isNarrower }) => isNarrower);
      if (!mayBeStale || !String(error).includes('UNKNOWN_TOPIC_OR_PARTITION')) throw error;
      return attempt();
    });
    for (const topic of this.#topics.values()) (isCommitted ? topic.committed : topic.aborted).add(value);
  }

  /** The group must get each record that it has not got yet, and nothing that was never committed. */
  async consume(name: string, topic: Topic): Promise<void> {
    const wanted = [...topic.places.keys(), ...topic.committed].filter(
      (value) => !topic.delivered.has(value),
    );
    const got = (await this.call('consume', 'readers', name, wanted)) as string[];
    for (const value of got) {
      if (!mayHave(topic, value))
        throw new Error(`the group got ${value} from ${name}, which has no such record`);
      topic.delivered.add(value);
    }
    const missing = wanted.filter((value) => !topic.delivered.has(value));
    if (missing.length > 0)
      throw new Error(`the group did not get ${missing.length} of ${wanted.length} records of ${name}`);
  }

  /** The logs must have each value once, at the place that its sender was told. */
  async compare(name: string, topic: Topic): Promise<Map<string, Place>> {
    const logs = (await this.call('read', name, topic.partitions)) as [number, string][][];
    const found = new Map<string, Place>();
    for (const [partition, log] of logs.entries())
      for (const [offset, value] of log) {
        if (found.has(value)) throw new Error(`${name} has ${value} twice`);
        if (topic.aborted.has(value)) throw new Error(`${name} shows ${value}, which was aborted`);
        found.set(value, { partition, offset });
      }
    for (const value of topic.committed) if (!found.has(value)) throw new Error(`${name} has lost ${value}`);
    for (const [value, { partition, offset }] of topic.places) {
      const place = found.get(value);
      if (place?.partition !== partition || place.offset !== offset)
        throw new Error(`${name} has ${value} at ${JSON.stringify(place)}, not at ${partition}, ${offset}`);
    }
    if (![...found.keys()].every((value) => mayHave(topic, value)))
      throw new Error(`${name} has records that were never sent`);
    return found;
  }

  /** Deletes the oldest records of a partition. */
  async trim(name: string, topic: Topic, b: number): Promise<void> {
    const found = await this.compare(name, topic);
    const partition = b % topic.partitions;
    const offsets = [...found.values()].filter((place) => place.partition === partition);
    if (offsets.length === 0) return;
    const { offset: end } = offsets[b % offsets.length];
    await this.call('deleteRecords', name, partition, end);
    for (const [value, place] of found) {
      if (place.partition !== partition || place.offset >= end) continue;
      topic.places.delete(value);
      topic.committed.delete(value);
      topic.uncertain.delete(value);
      topic.delivered.delete(value);
    }
  }

  /** Corrupts a record in the leader's log. Readers get it all the same, from another replica. */
  async flipBit(name: string, topic: Topic, b: number): Promise<void> {
    // Without other replicas in sync, the record would be lost.
    if (this.down !== undefined || topic.places.size === 0) return;
    await this.own('untilWhole');
    const places = [...topic.places];
    const [value, { partition }] = places[b % places.length];
    const leader = await this.own('leaderOf', name, partition);
    const directory = logPath(join(this.#directory, 'data', `broker-${leader}`), `${name}-${partition}`);
    for (const file of readdirSync(directory)) {
      const path = join(directory, file);
      const at = file.endsWith('.log') ? readFileSync(path).indexOf(value) : -1;
      if (at !== -1) flipBitAt(path, at);
    }
    await this.compare(name, topic);
  }

  async work(queue: string, count: number): Promise<void> {
    const values = this.#newValues(count);
    const done = (await this.call('work', queue, values, 300)) as string[];
    const missing = values.filter((value) => !done.includes(value));
    if (missing.length > 0) throw new Error(`${missing.length} of ${count} jobs of ${queue} were not done`);
  }

  async takeDown(how: 'stopBroker' | 'kill', a: number): Promise<void> {
    if (this.down !== undefined) return;
    const broker = this.brokers[a % this.brokers.length];
    this.down = broker;
    await this.own(how, broker);
  }

  async bringBack(): Promise<void> {
    if (this.down === undefined) return;
    await this.own('startBroker', this.down);
    this.down = undefined;
  }

  /** The broker goes offline with its first write, and returns once there is free space. */
  async fillDisk(a: number): Promise<void> {
    if (this.down !== undefined) return;
    const broker = this.brokers[a % this.brokers.length];
    await this.own('disk', broker, 'full');
    await this.withTopic(a, (name, topic) => this.send(name, topic, 50));
    await this.own('disk', broker, 'healthy');
    await this.own('restart', broker);
  }

  stepClock(stepMs: number): void {
    writeFileSync(this.#clockFile, String(stepMs));
  }

  async startAgain(how: 'close' | 'SIGKILL'): Promise<void> {
    const host = this.#host as ChildProcess;
    const ended = new Promise((resolve) => host.once('exit', resolve));
    if (how === 'close') await this.own('close');
    else host.kill(how);
    await ended;
    this.down = undefined;
    await this.#start();
  }

  /** Asks as the owner of the cluster. */
  own(name: OwnerCallName, ...args: unknown[]): Promise<unknown> {
    return this.#within(name, this.#callHost(name, args));
  }

  /** Makes a call as a user, alternately in the process of the cluster and over TCP. */
  call(name: CallName, ...args: unknown[]): Promise<unknown> {
    this.#isOverTcp = !this.#isOverTcp;
    const call = calls[name] as (...all: unknown[]) => Promise<unknown>;
    if (this.#isOverTcp) return this.#within(`${name} over TCP`, call(this.#client as Client, ...args));
    return this.#within(name, this.#callHost(name, args));
  }

  get #clockFile(): string {
    return join(this.#directory, 'clock');
  }

  #newValues(count: number): string[] {
    return Array.from({ length: count }, () => `v${this.#values++}`);
  }

  async #settle(): Promise<void> {
    await this.bringBack();
    await this.own('untilWhole');
    for (const [name, topic] of this.#topics) {
      await this.compare(name, topic);
      await this.consume(name, topic);
    }
    await this.startAgain('close');
    for (const [name, topic] of this.#topics) await this.compare(name, topic);
  }

  async #start(): Promise<void> {
    const host = fork(
      fileURLToPath(new URL('./host.js', import.meta.url)),
      [join(this.#directory, 'data'), String(this.#port)],
      {
        execArgv: ['--import', new URL('./stepping-clock.cjs', import.meta.url).href],
        env: { ...process.env, CLOCK_FILE: this.#clockFile },
      },
    );
    this.#host = host;
    host.on('message', (response: Response) => this.#waiting.get(response.id)?.(response));
    const started = new Promise<void>((resolve, reject) => {
      this.#waiting.set(0, () => resolve());
      host.once('exit', (code) => reject(new Error(`the cluster did not start: exit code ${code}`)));
    });
    await this.#within('start', started, START_LIMIT_MS);
    this.#client ??= await connect({ brokers: [0, 1, 2].map((n) => `127.0.0.1:${this.#port + n}`) });
  }

  #callHost(name: Request['name'], args: readonly unknown[]): Promise<unknown> {
    const host = this.#host as ChildProcess;
    const id = ++this.#requests;
    return new Promise((resolve, reject) => {
      const hasEnded = (code: number | null): void =>
        reject(new Error(`the process ended with code ${code}`));
      host.once('exit', hasEnded);
      this.#waiting.set(id, ({ result, error }) => {
        this.#waiting.delete(id);
        host.off('exit', hasEnded);
        if (error === undefined) resolve(result);
        else reject(new Error(error));
      });
      host.send({ id, name, args } satisfies Request);
    });
  }

  /** Rejects with the name of the call if it fails or takes too long. */
  async #within<T>(name: string, call: Promise<T>, limitMs = CALL_LIMIT_MS): Promise<T> {
    const startedMs = performance.now();
    let timer: NodeJS.Timeout | undefined;
    const tooLong = new Promise<never>((_, reject) => {
      timer = setTimeout(() => reject(new Error(`it has taken longer than ${limitMs} ms`)), limitMs);
    });
    try {
      return await Promise.race([call, tooLong]);
    } catch (error) {
      throw new Error(`${name}: ${describeError(error)}`);
    } finally {
      clearTimeout(timer);
      const tookMs = performance.now() - startedMs;
      if (tookMs > this.longest.tookMs) this.longest = { name, tookMs };
    }
  }

  async #end(): Promise<void> {
    this.#host?.removeAllListeners('exit');
    this.#host?.kill('SIGKILL');
    await this.#client?.close({ timeoutMs: 0 });
    rmSync(this.#directory, { recursive: true, force: true });
  }
}
