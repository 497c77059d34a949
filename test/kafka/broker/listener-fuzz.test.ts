// Thousands of corrupt requests against live brokers: they go on serving, and keep neither memory nor handles.
// FRAMES=100000 sends more of them.
// time limit: 600 s
// real threads
import { existsSync, readdirSync, readlinkSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Admin, type Cluster, connect } from '../../../src/index.ts';
import { deleteTopics } from '../../../src/kafka/protocol/topics.ts';
import type { Fields } from '../../../src/rpc/protocol/schema/types.ts';
import { numbered } from '../../cluster/helpers.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { type Random, seededRandom } from '../../engine/log/seeded-random.ts';
import { apis, versionsOf } from '../../rpc/protocol/wire-fixtures.ts';
import { assertReplicated, sleep, until, withCluster } from '../../threads/fixtures.ts';
import { encodeRequest, WireClient } from '../../threads/wire-client.ts';
import { SEED } from '../../tools/seed.ts';

const FRAMES = Number(process.env.FRAMES ?? 5_000);
const FRAMES_A_CONNECTION = 5;
/** The length, API key, version, correlation id, and client id. */
const HEADER_BYTES = 18;
const CONNECTIONS = 8;
/** A corrupt length makes the broker wait for bytes that never come, and some requests wait for others. */
const TIMEOUT_MS = 50;
/** Where Linux lists what this process has open. */
const DESCRIPTORS = '/proc/self/fd';
const GROWTH_MAX_BYTES = 200 << 20;
const RECORDS = Buffer.from(encodeBatch([{ key: Buffer.from('k'), value: Buffer.from('v') }]));
const INTERESTING = [0, 1, -1, -2, 127, 0x7fff, 0x7fffffff, -0x80000000, 1 << 24];

/** A request that gets far: it names an existing topic, and the group 'g'. */
function plausible(fields: Fields, topic: string): Record<string, unknown> {
  return Object.fromEntries(
    Object.entries(fields).map(([name, { type, fields: inner, default: initial }]) => {
      const one =
        inner === undefined
          ? plausibleValue(name, type.replace('[]', ''), initial, topic)
          : plausible(inner, topic);
      return [name, type.startsWith('[]') ? [one] : one];
    }),
  );
}

function plausibleValue(name: string, type: string, initial: unknown, topic: string): unknown {
  if (type === 'records') return RECORDS;
  if (type === 'bytes') return Buffer.from('bytes');
  if (type === 'string') return /^(group|key|coordinatorKeys)/.test(name) ? 'g' : topic;
  if (/timeout/i.test(name)) return 1_000;
  if (/maxBytes$/i.test(name)) return 10_000;
  return /^int/.test(type) && initial !== -1 ? 0 : initial;
}

/** Every version of every API, with its length. The topic 't' is to stay for the others. */
const valid = apis.flatMap((api) => {
  const request = plausible(api.request.fields, api.key === deleteTopics.key ? 'u' : 't');
  return versionsOf(api.request).map((version) => encodeRequest(api, version, request));
});

/**
 * Corrupts a copy in a few places at most. Mostly it spares the header, and makes the length right again, so that the
 * rest is read. Corrupt numbers get furthest: a request of a wrong length ends its connection.
 */
function corrupted(valid: Buffer, below: Random): Buffer {
  let frame = below(50) === 0 ? noise(valid, below) : Buffer.from(valid);
  for (let left = below(3); left > 0; left--) {
    const first = below(20) === 0 ? 0 : HEADER_BYTES;
    const at = first + below(Math.max(1, frame.length - first));
    const kind = below(40);
    if (kind === 0) frame = frame.subarray(0, Math.max(HEADER_BYTES, at));
    else if (kind === 1) frame = Buffer.concat([frame.subarray(0, at), frame.subarray(below(frame.length))]);
    else if (kind < 12 && at + 4 <= frame.length)
      frame.writeInt32BE(INTERESTING[below(INTERESTING.length)], at);
    else if (at < frame.length) frame[at] = kind < 25 ? below(256) : frame[at] ^ (1 << below(8));
  }
  if (frame.length < HEADER_BYTES) frame = Buffer.concat([frame, Buffer.alloc(HEADER_BYTES)]);
  if (below(200) > 0) frame.writeInt32BE(frame.length - 4, 0);
  return frame;
}

/** Random bytes behind a valid header. Half of them are small numbers, which get further as lengths. */
function noise(valid: Buffer, below: Random): Buffer {
  const highest = below(2) === 0 ? 4 : 256;
  const bytes = Buffer.from(Array.from({ length: below(2_000) }, () => below(highest)));
  return Buffer.concat([valid.subarray(0, HEADER_BYTES), bytes]);
}

/** Returns how many of them got responses. The others ended the connection, or were sent after that. */
async function sendSome(address: string, below: Random): Promise<number> {
  const client = await WireClient.connect(address);
  const frames = Array.from({ length: FRAMES_A_CONNECTION }, () =>
    corrupted(valid[below(valid.length)], below),
  );
  client.socket.write(Buffer.concat(frames));
  await Promise.race([client.ended, sleep(TIMEOUT_MS)]);
  await client.close();
  return client.responded.length;
}

/** Some of the requests are valid enough to create or delete topics. */
async function tidyUp(admin: Admin): Promise<void> {
  const topics = await admin.listTopics();
  for (const name of topics) if (name !== 't') await admin.deleteTopic(name).catch(() => undefined);
  if (!topics.includes('t')) await admin.createTopic('t').catch(() => undefined);
}

/** The sockets of this process; 0 where the system does not show them. */
function openSockets(): number {
  if (!existsSync(DESCRIPTORS)) return 0;
  const isSocket = (name: string): boolean => {
    try {
      return readlinkSync(`${DESCRIPTORS}/${name}`).startsWith('socket:');
    } catch {
      // It was closed meanwhile.
      return false;
    }
  };
  return readdirSync(DESCRIPTORS).filter(isSocket).length;
}

test(`${FRAMES} corrupt requests end no broker, and take no memory`, async () => {
  const below = seededRandom(SEED);
  const ignore = (): void => undefined;
  process.on('warning', ignore);
  const config = { 'auto.create.topics.enable': false };
  await withCluster({ listen: { port: 0 }, config }, async (cluster) => {
    const { addresses } = cluster;
    const sockets = openSockets();
    let sent = 0;
    let responded = 0;
    let early = 0;
    const work = async (): Promise<void> => {
      // On a busy machine, fewer responses come in time.
      while (sent < (responded > FRAMES / 20 ? FRAMES : 10 * FRAMES)) {
        sent += FRAMES_A_CONNECTION;
        if (early === 0 && sent > FRAMES / 4) early = process.memoryUsage().rss;
        const responses = await sendSome(addresses[below(addresses.length)], below);
        responded += responses;
        if (sent % 500 === 0) await tidyUp(cluster.admin);
      }
    };
    await Promise.all(Array.from({ length: CONNECTIONS }, work));
    const grown = process.memoryUsage().rss - early;
    console.log(
      `${sent} requests, ${responded} responses; memory ${early >> 20} MiB early on, and ${grown >> 20} MiB more at the end`,
    );
    assert.equal(
      cluster.status().brokers.map(({ state, error }) => [state, error]),
      addresses.map(() => ['running', undefined]),
    );
    assert.ok(responded > FRAMES / 20, `only ${responded} of ${sent} requests got responses`);
    assert.ok(grown < GROWTH_MAX_BYTES, `the process has grown by ${grown} bytes`);
    await until('all connections are gone', () => openSockets() <= sockets);
    await assertServes(cluster);
  });
  process.off('warning', ignore);
});

/** Each broker leads a partition, whose replicas agree. */
async function assertServes(cluster: Cluster): Promise<void> {
  const partitions = cluster.addresses.length;
  await cluster.admin.createTopic('after', { partitions });
  const client = await connect({ brokers: cluster.addresses });
  await client.producer().sendBatch(
    'after',
    numbered(300).map((record, n) => ({ ...record, partition: n % partitions })),
  );
  await client.close();
  await assertReplicated(cluster, 300, 'after');
}

test.run();
