// `npm run chaos -- --greedy`: clients that ask for as much as the protocol allows, and an ordinary client beside them.
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { nowMs } from '../../../src/engine/platform/clock.ts';
import { metadata } from '../../../src/kafka/protocol/topics.ts';
import {
  alterQueue,
  pollJobs,
  readQueue,
  sendJobs,
  settleJobs,
  watchJobs,
} from '../../../src/queue/protocol/requests.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { type Random, seededRandom } from '../../engine/log/seeded-random.ts';
import { apis } from '../../rpc/protocol/wire-fixtures.ts';
import { sleep } from '../../threads/fixtures.ts';
import { WireClient } from '../../threads/wire-client.ts';
import { greedyRequest, type Known, SHAPES } from './requests.ts';
import type { Served, ServerStatus } from './server-child.ts';
import type { Sample } from './watcher.ts';

const PARTITIONS = 12;
const RESPONSE_TIMEOUT_MS = 10_000;
/** A request is shown if others have waited for so long. */
const SHOWN_MS = 100;
/** The watcher, the clients and the brokers share the processors, so a short stall says nothing. */
const STALLED_MS = 2_000;
const MAX_GROWTH_MIB = 1_024;
const asked: readonly Api[] = [...apis, sendJobs, alterQueue, readQueue, settleJobs, pollJobs, watchJobs];

/** How long the ordinary client had to wait, and the state of the cluster. */
interface Window {
  readonly waitsMs: readonly number[];
  readonly status: ServerStatus;
}

/** A cluster in a process of its own, and an ordinary client that writes and reads there all the time. */
class Scene {
  readonly addresses: string[];
  readonly known: Known;
  readonly #child: ChildProcess;
  readonly #watcher: Worker;
  #samples: Sample[] = [];
  #failure: Error | undefined;

  private constructor(child: ChildProcess, addresses: string[], topicIds: string[]) {
    this.#child = child;
    this.addresses = addresses;
    this.known = {
      topics: ['plain', 'packed', 'compacted', 'jobs'],
      topicIds,
      groups: ['g0', 'g1', 'g2'],
      partitions: PARTITIONS,
      batches: [Buffer.from(encodeBatch([{ key: Buffer.from('k'), value: Buffer.from('v') }]))],
    };
    const workerData = { addresses, partitions: PARTITIONS };
    this.#watcher = new Worker(new URL('./watcher.js', import.meta.url), { workerData });
    this.#watcher.on('message', (sample: Sample) => this.#samples.push(sample));
    this.#watcher.on('error', (error) => {
      this.#failure = error;
    });
  }

  static async open(): Promise<Scene> {
    const stdio = ['ignore', 'inherit', 'ignore', 'ipc'] as const;
    const child = fork(new URL('./server-child.js', import.meta.url), { stdio: [...stdio] });
    const [{ addresses }] = (await once(child, 'message')) as [Served];
    const client = await WireClient.connect(addresses[0]);
    const { topics } = await client.ask(metadata, 12, { topics: null });
    await client.close();
    return new Scene(
      child,
      [...addresses],
      topics.map(({ topicId }) => topicId),
    );
  }

  /** What the ordinary client has seen since the last call. Throws if it lost a record, or got a wrong one. */
  async window(): Promise<Window> {
    this.#child.send('status');
    const [status] = (await once(this.#child, 'message')) as [ServerStatus];
    if (this.#failure !== undefined) throw this.#failure;
    const samples = this.#samples;
    this.#samples = samples.slice(-1);
    const silentMs = nowMs() - (samples.at(-1)?.endedAtMs ?? nowMs());
    return {
      status,
      waitsMs: [...samples.map(({ tookMs }) => tookMs), silentMs].sort((one, other) => one - other),
    };
  }

  async close(): Promise<void> {
    this.#watcher.postMessage('end');
    await once(this.#watcher, 'exit');
    this.#child.disconnect();
    await once(this.#child, 'exit');
  }
}

/** Sends one request, and waits for a response or a disconnect. */
async function send(address: string, request: Buffer): Promise<void> {
  const client = await WireClient.connect(address);
  const untilMs = nowMs() + RESPONSE_TIMEOUT_MS;
  client.socket.write(request);
  while (client.responded.length === 0 && nowMs() < untilMs && !client.socket.destroyed) await sleep(2);
  await client.close();
}

/** First each API alone, which shows the costly ones, and then everything for `durationMs`, by so many clients. */
export async function beGreedy(
  durationMs: number,
  clients: number,
  seed: number,
  only: string | undefined,
  print: (line: string) => void,
): Promise<number> {
  const below = seededRandom(seed);
  const scene = await Scene.open();
  try {
    await sleep(1_000);
    await scene.window();
    for (const api of asked.filter(({ name }) => only === undefined || name.includes(only)))
      for (const shape of SHAPES) {
        await send(scene.addresses[0], greedyRequest(api, shape, scene.known, below));
        const worstMs = (await scene.window()).waitsMs.at(-1) ?? 0;
        if (worstMs > SHOWN_MS)
          print(
            `${api.name}, ${shape.count} parts, ${shape.names} names: others waited ${worstMs.toFixed(0)} ms`,
          );
      }
    if (only !== undefined) return 0;
    return await allAtOnce(scene, durationMs, clients, below, print);
  } finally {
    await scene.close();
  }
}

async function allAtOnce(
  scene: Scene,
  durationMs: number,
  clients: number,
  below: Random,
  print: (line: string) => void,
): Promise<number> {
  const before = (await scene.window()).status.rssBytes;
  const endMs = nowMs() + durationMs;
  let sent = 0;
  const work = async (): Promise<void> => {
    while (nowMs() < endMs) {
      const shape = SHAPES[below(SHAPES.length)];
      const request = greedyRequest(asked[below(asked.length)], shape, scene.known, below);
      await send(scene.addresses[below(scene.addresses.length)], request);
      sent++;
    }
  };
  await Promise.all(Array.from({ length: clients }, work));
  const { waitsMs, status } = await scene.window();
  const at = (part: number): number => Math.round(waitsMs[Math.floor((waitsMs.length - 1) * part)]);
  const grownMib = Math.round((status.rssBytes - before) / 2 ** 20);
  const result = { sent, calls: waitsMs.length, p50Ms: at(0.5), p99Ms: at(0.99), maxMs: at(1), grownMib };
  print(JSON.stringify({ ...result, down: status.down }));
  return status.down.length > 0 || result.maxMs > STALLED_MS || grownMib > MAX_GROWTH_MIB ? 1 : 0;
}
