// How other clients connect to brokers that do not let everybody in, and what they say if they may not.
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Admin } from '@platformatic/kafka';
import { Kafka, type KafkaConfig, logLevel } from 'kafkajs';
import * as assert from 'uvu/assert';
import { Cluster, connect, type ListenOptions } from '../../src/index.ts';
import { selfSigned } from '../../src/kafka/security/self-signed.ts';
import type { Checks } from './checks.ts';
import { findClient } from './other-clients.ts';
import { isInstalled, runProgram } from './programs.ts';
import type { TestedClient } from './tested-client.ts';

const DAY_MS = 86_400_000;
const LIMIT_MS = 10_000;
const TOPIC = 'found';
const MAX_MESSAGE_LENGTH = 300;
/** Few clients find out why the broker has closed the connection. Its warning says so. */
const NO_RESPONSE = /TLS|closed|timed out|are down/i;
const user = { username: 'alice', password: 'p=ss, wörd' } as const;
const mechanisms = ['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512'] as const;

/** What a client is told. */
interface Security {
  /** Each is the text of a PEM file. */
  readonly tls?: { readonly ca: string; readonly cert?: string; readonly key?: string };
  readonly sasl?: {
    readonly mechanism: (typeof mechanisms)[number];
    readonly username: string;
    readonly password: string;
  };
}

/** Lists the topics, or rejects with what the client says. */
type ListTopics = (brokers: string[], security: Security) => Promise<readonly string[]>;

interface Way {
  readonly name: string;
  readonly listen: ListenOptions;
  readonly security: Security;
  /** What the client says if it must not get in. */
  readonly rejection?: RegExp;
}

const ownClients: Readonly<Record<string, ListTopics>> = {
  async kafkajs(brokers, { tls, sasl }) {
    const mechanism = sasl?.mechanism.toLowerCase();
    const kafka = new Kafka({
      brokers,
      ...(tls && { ssl: tls }),
      ...(sasl && { sasl: { ...sasl, mechanism } as KafkaConfig['sasl'] }),
      connectionTimeout: LIMIT_MS / 2,
      logLevel: logLevel.NOTHING,
      retry: { retries: 0 },
    });
    const admin = kafka.admin();
    try {
      await admin.connect();
      return await admin.listTopics();
    } finally {
      await admin.disconnect();
    }
  },
  async '@platformatic/kafka'(bootstrapBrokers, security) {
    const admin = new Admin({
      clientId: 'test',
      bootstrapBrokers,
      retries: 0,
      timeout: LIMIT_MS,
      ...security,
    });
    try {
      return await admin.listTopics();
    } finally {
      await admin.close();
    }
  },
  async 'Tidemark `connect`'(brokers, security) {
    const client = await connect({ brokers, deliveryTimeoutMs: LIMIT_MS, ...security });
    try {
      return await client.admin.listTopics();
    } finally {
      await client.close();
    }
  },
};

type SettingsOf = (security: Security, fileOf: (pem: string) => string) => object;

/**
 * How the properties of each client are called. Java wants the certificate and its key in one file. librdkafka comes last: it
 * tries a wrong password again and again, until this machine has to wait.
 */
const settingsOf: Readonly<Record<string, SettingsOf>> = {
  Java: ({ tls, sasl }, fileOf) => {
    const login = sasl?.mechanism === 'PLAIN' ? 'plain.Plain' : 'scram.Scram';
    return {
      ...(tls && { 'ssl.truststore.type': 'PEM', 'ssl.truststore.location': fileOf(tls.ca) }),
      ...(tls?.cert && {
        'ssl.keystore.type': 'PEM',
        'ssl.keystore.location': fileOf(`${tls.key}${tls.cert}`),
      }),
      ...(sasl && {
        'sasl.jaas.config': `org.apache.kafka.common.security.${login}LoginModule required username="${sasl.username}" password="${sasl.password}";`,
      }),
    };
  },
  librdkafka: ({ tls, sasl }, fileOf) => ({
    ...(tls && { 'ssl.ca.location': fileOf(tls.ca) }),
    ...(tls?.cert && {
      'ssl.certificate.location': fileOf(tls.cert),
      'ssl.key.location': fileOf(tls.key ?? ''),
    }),
    ...(sasl && { 'sasl.username': sasl.username, 'sasl.password': sasl.password }),
  }),
};

/** A client in another language, which gets its settings with each call. */
function listWith(client: TestedClient, name: string, directory: string): ListTopics {
  let files = 0;
  const fileOf = (pem: string): string => {
    const path = join(directory, `${name}-${++files}.pem`);
    writeFileSync(path, pem);
    return path;
  };
  return async (brokers, security) => {
    const protocol = `${security.sasl ? 'SASL_' : ''}${security.tls ? 'SSL' : 'PLAINTEXT'}`;
    const settings = {
      'bootstrap.servers': brokers.join(','),
      'security.protocol': protocol,
      ...(security.sasl && { 'sasl.mechanism': security.sasl.mechanism }),
      ...settingsOf[name](security, fileOf),
    };
    const [outcome, ...rest] = (await client.topics?.(settings, LIMIT_MS)) ?? [];
    if (outcome !== 'topics') throw new Error(rest.join(' '));
    return rest;
  };
}

function certificate(name: string) {
  return selfSigned({
    names: [name, '127.0.0.1'],
    fromMs: Date.now() - 10 * DAY_MS,
    untilMs: Date.now() + 100 * DAY_MS,
    serial: crypto.getRandomValues(new Uint8Array(8)),
  });
}

/**
 * A certificate that ended yesterday, and that of its authority: Java accepts an expired one if it was told to trust that very
 * one. Undefined without OpenSSL: Node.js makes no certificates, and our own code only those without an authority.
 */
async function expiredCertificate(directory: string) {
  if (!(await isInstalled('openssl', 'version'))) return undefined;
  const inDirectory = (name: string): string => join(directory, name);
  const [ca, caKey, request, key, cert] = ['ca', 'ca-key', 'request', 'key', 'expired'].map(inDirectory);
  const newKey = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes'];
  for (const args of [
    ['req', '-x509', ...newKey, '-subj', '/CN=authority', '-keyout', caKey, '-out', ca],
    [
      ...['req', '-new', ...newKey, '-subj', '/CN=localhost', '-addext', 'subjectAltName=IP:127.0.0.1'],
      ...['-keyout', key, '-out', request],
    ],
    [
      ...['x509', '-req', '-in', request, '-CA', ca, '-CAkey', caKey, '-CAcreateserial'],
      ...['-copy_extensions', 'copy', '-days', '-1', '-out', cert],
    ],
  ]) {
    const { code, errors } = await runProgram('openssl', args, LIMIT_MS);
    if (code !== 0) throw new Error(`openssl ${args[0]} has failed: ${errors}`);
  }
  return { cert, key, ca: readFileSync(ca, 'utf8') };
}

function ways(expired: Awaited<ReturnType<typeof expiredCertificate>>): Way[] {
  const server = certificate('localhost');
  const own = certificate('alice');
  const tls = { ca: server.cert };
  const users = { [user.username]: user.password };
  const sasl = { ...user, mechanism: 'SCRAM-SHA-512' } as const;
  return [
    ...mechanisms.map((mechanism) => ({
      name: mechanism,
      listen: { users },
      security: { sasl: { ...user, mechanism } },
    })),
    { name: 'TLS', listen: { tls: server }, security: { tls } },
    {
      name: 'mutual TLS',
      listen: { tls: { ...server, clientCa: own.cert } },
      security: { tls: { ...tls, ...own } },
    },
    ...mechanisms.map((mechanism) => ({
      name: `${mechanism} over TLS`,
      listen: { tls: server, users },
      security: { tls, sasl: { ...user, mechanism } },
    })),
    {
      name: 'a wrong password',
      listen: { users },
      security: { sasl: { ...sasl, password: 'wrong' } },
      rejection: /authentication|password/i,
    },
    ...(expired === undefined
      ? []
      : [
          {
            name: 'an expired certificate',
            listen: { tls: { cert: expired.cert, key: expired.key } },
            security: { tls: { ca: expired.ca } },
            rejection: /expired|certificate|PKIX/i,
          },
        ]),
    { name: 'TLS on a port without it', listen: {}, security: { tls }, rejection: NO_RESPONSE },
    { name: 'no TLS on a port with it', listen: { tls: server }, security: {}, rejection: NO_RESPONSE },
  ];
}

/** Each client connects in each way, and fails with each mistake. */
export async function loginChecks(checks: Checks, print: (line: string) => void): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-logins-'));
  const open = await Cluster.start({ durability: 'memory', listen: { port: 0 } });
  const clients: Record<string, ListTopics> = { ...ownClients };
  const programs: TestedClient[] = [];
  try {
    for (const name of Object.keys(settingsOf)) {
      const found = await findClient(name, print);
      if (typeof found === 'string') checks.skip(`${name} logs in`, found);
      else {
        const client = await found(open.addresses);
        programs.push(client);
        clients[name] = listWith(client, name, directory);
      }
    }
    const expired = await expiredCertificate(directory);
    if (expired === undefined) checks.skip('clients reject an expired certificate', 'openssl is missing');
    for (const way of ways(expired)) await tryWay(way, clients, checks);
  } finally {
    for (const client of programs) await client.close();
    await open.close();
    rmSync(directory, { recursive: true, force: true });
  }
}

async function tryWay(
  { name, listen, security, rejection }: Way,
  clients: Readonly<Record<string, ListTopics>>,
  checks: Checks,
): Promise<void> {
  const cluster = await Cluster.start({ durability: 'memory', listen: { port: 0, ...listen } });
  try {
    await cluster.admin.createTopic(TOPIC);
    for (const [client, topicsOf] of Object.entries(clients)) {
      const listing = topicsOf([...cluster.addresses], security);
      if (rejection === undefined)
        await checks.check(`${client} connects with ${name}`, async () => {
          assert.equal(await listing, [TOPIC]);
        });
      else {
        const said = await listing.then(String, saidIn);
        await checks.check(`${client} does not connect with ${name}: ${said}`, () => {
          assert.match(said, rejection);
        });
      }
    }
  } finally {
    await cluster.close();
  }
}

/** The message of an error, and of those within it. */
function saidIn(error: Error): string {
  const { message, cause, errors = [] } = error as AggregateError;
  const inner = [...errors, ...(cause instanceof Error ? [cause] : [])].map(saidIn);
  return [...new Set([message, ...inner])].join(' ').slice(0, MAX_MESSAGE_LENGTH);
}
