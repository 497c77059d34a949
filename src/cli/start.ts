import { existsSync } from 'node:fs';
import { hostname } from 'node:os';
import { join, resolve } from 'node:path';
import type { ReadStream } from 'node:tty';
import { Command, Option } from 'commander';
import { Cluster } from '../cluster/cluster.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import { packageVersion } from '../engine/common/package-files.ts';
import type { RecoveryProgress, RecoveryReport, TopicStatus } from '../engine/common/status-types.ts';
import type { Durability } from '../engine/common/types.ts';
import { CLUSTER_FILE } from '../engine/data-directory/cluster-file.ts';
import type { Logger } from '../monitor/event-log.ts';
import { listenAddress, property, type TopicArgument, topic, wholeNumber } from './arguments.ts';
import { CommandError, examples, exitCodeOf, type Terminal } from './command-line.ts';
import { recordProfiles, writeProfileText } from './profile.ts';
import { ProgressLine } from './progress.ts';
import { readUsers } from './security-options.ts';
import { statusText } from './status-text.ts';
import { StopSignals } from './stop-signals.ts';
import { table } from './table.ts';

const BROKERS_DEFAULT = 3;
const STOP_KEYS = ['q', '\u0003', '\u0004'];
const KEYS_HELP = 'Keys: 1 to 9 kill and restart a broker, s shows the status, q or Ctrl-C stops all.';
const SURVIVES: Readonly<Record<Durability, string>> = {
  memory: 'acknowledged records survive the crash of brokers',
  os: 'acknowledged records survive the crash of brokers and the kill of this process',
  fsync: 'acknowledged records survive the crash of brokers, the kill of this process and a power cut',
};

interface StartOptions {
  readonly port: number;
  readonly host: string;
  readonly advertise?: string;
  readonly brokers?: number;
  readonly data?: string;
  readonly durability: Durability;
  readonly config?: Readonly<Record<string, string>>;
  readonly topic?: readonly TopicArgument[];
  readonly http?: true | ReturnType<typeof listenAddress>;
  readonly users?: string;
  readonly tls?: true;
  readonly cert?: string;
  readonly key?: string;
  readonly clientCa?: string;
  readonly json?: true;
  readonly logLevel?: LogLevel;
  readonly profile?: string;
}

export function startCommand(terminal: Terminal): Command {
  return new Command('start')
    .description('start brokers to which Kafka clients can connect')
    .option('--port <port>', 'port of the first broker, 0 for free ones', wholeNumber, 9092)
    .option('--host <address>', 'address to listen on; 0.0.0.0 is for all networks', '127.0.0.1')
    .option('--advertise <host[:port]>', 'where clients reach the first broker, if that is elsewhere')
    .option('--brokers <number>', 'how many brokers (default: 3, or as many as --data has)', wholeNumber)
    .option('--data <directory>', 'keep all data there (default: a temporary directory)')
    .addOption(
      new Option('--durability <level>', 'what an acknowledged record survives')
        .choices(['memory', 'os', 'fsync'])
        .default('os'),
    )
    .option(
      '--config <name=value>',
      "a property of the cluster or of its topics, under Kafka's name",
      property,
    )
    .option('--topic <name[:partitions]>', 'create this topic, unless it exists', topic)
    .option(
      '--http [port]',
      'serve the live page, metrics and health checks there (default: 8080)',
      listenAddress,
    )
    .option('--users <file>', 'let only these users in: a name, a colon and a password in each line')
    .option('--tls', 'encrypt connections, with a certificate that is made for this cluster')
    .option('--cert <file>', 'encrypt connections, with this certificate')
    .option('--key <file>', 'key of this certificate')
    .option('--client-ca <file>', 'let only clients in that have a certificate of this authority')
    .addOption(
      new Option(
        '--log-level <level>',
        'write events of brokers and partitions as JSON lines to stderr',
      ).choices(logLevels),
    )
    .option(
      '--profile <directory>',
      'write a CPU profile of each broker there at the end, and what took longest',
      (directory) => resolve(directory),
    )
    .option('--json', 'print only one line, with the addresses, once the brokers are ready')
    .addHelpText(
      ...examples('tidemark start --topic orders:3', 'tidemark start --brokers 1 --data ./data --http'),
    )
    .addHelpText(
      'after',
      '\n--config and --topic can be repeated. Ctrl-C stops the brokers, and a second one ends them at once.',
    )
    .action((options: StartOptions) => start(options, terminal));
}

async function start(options: StartOptions, terminal: Terminal): Promise<void> {
  const { topic: topics = [], config, logLevel } = options;
  const logger = logLevel && logLines(logLevel, (line) => terminal.err(line));
  const tell = (event: string, message: string): void => {
    if (logger === undefined) terminal.err(`${message}\n`);
    else logger.info({ event }, message);
  };
  const signals = new StopSignals(() => tell('stop', 'Stopping. Press Ctrl-C again to stop at once.'));
  showWarnings(terminal, logger);
  const { profile } = options;
  const endProfile = profile === undefined ? undefined : await recordProfiles(profile);
  const cluster = await startCluster(options, terminal, logger);
  try {
    // The logger has received these reports already.
    for (const report of logger === undefined ? cluster.recovery : [])
      terminal.err(`${recoveryText(report)}\n`);
    await createTopics(cluster, topics, config);
    const { addresses, httpAddress, certificate, certificatePath } = cluster;
    if (options.json) {
      terminal.out(
        `${JSON.stringify({ bootstrap: addresses.join(','), brokers: addresses, http: httpAddress, certificate: certificatePath })}\n`,
      );
    } else {
      const { durability } = options;
      const hasUsers = options.users !== undefined;
      const hasSuperUsers = config?.['super.users'] !== undefined;
      const security = { hasTls: certificate !== undefined, certificatePath, hasUsers, hasSuperUsers };
      const data = options.data === undefined ? undefined : resolve(options.data);
      terminal.out(
        startText(
          { addresses, httpAddress, security, data, durability, topics: topics.map(({ name }) => name) },
          terminal,
        ),
      );
    }
    if (logger === undefined) await runUntil(signals, cluster, terminal);
    else {
      tell('start', 'The brokers are ready.');
      await signals.requested;
    }
  } finally {
    await cluster.close();
    await endProfile?.();
    signals.ignore();
  }
  if (profile === undefined) return;
  const { path, text } = writeProfileText(profile);
  terminal.err(`Where each thread spent its time, also in ${path}:\n\n${text}`);
}

async function startCluster(
  options: StartOptions,
  terminal: Terminal,
  logger: Logger | undefined,
): Promise<Cluster> {
  const progress = new ProgressLine(terminal);
  const { port, host, advertise, data, durability, config, http = false } = options;
  const { brokers = BROKERS_DEFAULT } = options;
  const security = listenSecurity(options);
  const isNew = data === undefined || !existsSync(join(data, CLUSTER_FILE));
  try {
    const cluster = await Cluster.start({
      durability,
      restartBrokers: true,
      // This is only called after an unclean end.
      onRecovery: checkedBytes((bytes) => progress.add(bytes)),
      listen: { port, host, ...(advertise !== undefined && { advertise }), ...security },
      http,
      ...(isNew && { brokers }),
      ...(data !== undefined && { dataDir: data }),
      ...(config !== undefined && { config }),
      ...(logger !== undefined && { logger }),
    });
    if (!isNew && options.brokers !== undefined) await resize(cluster, options.brokers, terminal);
    return cluster;
  } catch (error) {
    if (!(error instanceof TidemarkError)) throw error;
    throw new CommandError(withOptionNames(error.message), exitCodeOf(error));
  } finally {
    progress.clear();
  }
}

function listenSecurity({ users, tls, cert, key, clientCa }: StartOptions) {
  if ((cert === undefined) !== (key === undefined))
    throw new CommandError('--cert and --key belong together.');
  if (clientCa !== undefined && cert === undefined)
    throw new CommandError('--client-ca needs a certificate of the brokers too: --cert and --key.');
  const files = cert !== undefined && key !== undefined && { cert, key, ...(clientCa && { clientCa }) };
  return {
    ...(users !== undefined && { users: readUsers(users) }),
    ...((files || tls) && { tls: files || true }),
  };
}

/** Changes the number of brokers of a directory in use. No partition loses a replica by that. */
async function resize(cluster: Cluster, brokers: number, terminal: Terminal): Promise<void> {
  const { brokers: present, topics } = cluster.status();
  const leaving = present.slice(brokers).reverse();
  const needsMore = ({ partitions }: TopicStatus): boolean =>
    partitions.some(({ replicas }) => replicas.length > brokers);
  try {
    if (leaving.length > 0 && topics.some(needsMore))
      throw new CommandError(
        `The directory has ${present.length} brokers, and partitions with more than ${brokers} replicas, so no broker was removed. Start without --brokers, run \`tidemark reassign --all --replicas ${brokers}\`, and try again.`,
      );
    for (let count = present.length; count < brokers; count++) await cluster.addBroker();
    for (const { id } of leaving) await cluster.removeBroker(id, { reassign: true });
  } catch (error) {
    await cluster.close();
    throw error;
  }
  if (brokers > present.length)
    terminal.err(
      `${brokers - present.length} brokers have joined. \`tidemark rebalance\` gives them their share of the partitions.\n`,
    );
  for (const { id } of leaving)
    terminal.err(`Broker ${id} has left. Its directory, broker-${id}, is not needed any more.\n`);
}

/** Calls `add` with the bytes that were checked since the last call, in any of the logs. */
function checkedBytes(add: (bytes: number) => void): (progress: RecoveryProgress) => void {
  const done = new Map<string, number>();
  return ({ broker, topic, partition, doneBytes }) => {
    const log = `${broker} ${topic} ${partition}`;
    add(doneBytes - (done.get(log) ?? 0));
    done.set(log, doneBytes);
  };
}

function recoveryText({ broker, topic, partition, file, bytes, action, reason }: RecoveryReport): string {
  return `Broker ${broker}, ${topic}-${partition}: ${bytes} bytes of ${file} were ${action}. ${reason}`;
}

async function createTopics(
  { admin }: Cluster,
  topics: readonly TopicArgument[],
  config: StartOptions['config'],
): Promise<void> {
  const byDefault = Number(config?.['num.partitions'] ?? 1);
  const present = await admin.listTopics();
  const missing = topics.filter(({ name }) => !present.includes(name));
  await Promise.all(
    missing.map(({ name, partitions = byDefault }) => admin.createTopic(name, { partitions })),
  );
}

async function runUntil(signals: StopSignals, cluster: Cluster, terminal: Terminal): Promise<void> {
  const { keys } = terminal;
  if (keys === undefined) return signals.requested;
  terminal.err(`${KEYS_HELP}\n`);
  const release = readKeys(keys, (key) => void press(key, cluster, terminal, signals.stop));
  try {
    await signals.requested;
  } finally {
    release();
  }
}

/** Shows the warnings of brokers without the decoration of Node.js. */
function showWarnings(terminal: Terminal, logger: Logger | undefined): void {
  process.removeAllListeners('warning');
  process.on('warning', ({ message }) => {
    const sentence = withOptionNames(message);
    if (logger === undefined) terminal.err(`tidemark: ${sentence}\n`);
    else logger.warn({ event: 'warning' }, sentence);
  });
}

/** Replaces the option names of the library in errors with those of the command. */
function withOptionNames(message: string): string {
  return message
    .replace(/\blisten\.(?=port|host|advertise)/g, '--')
    .replace(/\bhttp\.(?:port|host)/g, '--http')
    .replace(/\bport(?= 0\b)/g, '--port')
    .replace(/(?<!\{ )\bdataDir\b/g, '--data');
}

/** The numbers of pino's levels, the least urgent first. */
const LEVELS = { info: 30, warn: 40, error: 50 } as const;

export type LogLevel = keyof typeof LEVELS;
const logLevels = Object.keys(LEVELS) as LogLevel[];

/**
 * Creates a logger that writes JSON lines with pino's fields, which its tools can read. Leaves out lines that
 * are less urgent than `least`.
 */
function logLines(least: LogLevel, write: (line: string) => void): Logger {
  const place = { pid: process.pid, hostname: hostname() };
  const at =
    (level: LogLevel) =>
    (fields: object, msg: string): void => {
      if (LEVELS[level] < LEVELS[least]) return;
      write(`${JSON.stringify({ level: LEVELS[level], time: Date.now(), ...place, ...fields, msg })}\n`);
    };
  return { info: at('info'), warn: at('warn'), error: at('error') };
}

/** Carries out the command of a single key while a server runs. */
export async function press(
  key: string,
  cluster: Pick<Cluster, 'status' | 'faults'>,
  terminal: Terminal,
  stop: () => void,
): Promise<void> {
  if (STOP_KEYS.includes(key)) stop();
  else if (key === 's') terminal.err(`\n${statusText(cluster.status()).join('\n')}\n\n`);
  else if (/^[1-9]$/.test(key)) terminal.err(`${await killOrRestart(Number(key), cluster)}\n`);
  else terminal.err(`${KEYS_HELP}\n`);
}

/** Resolves to a sentence about what has happened. */
async function killOrRestart(id: number, cluster: Pick<Cluster, 'status' | 'faults'>): Promise<string> {
  const state = cluster.status().brokers.find((broker) => broker.id === id)?.state;
  if (state === undefined) return `There is no broker ${id}.`;
  const isDown = state === 'failed' || state === 'closed';
  try {
    if (isDown) await cluster.faults.restart(id);
    else await cluster.faults.kill(id);
    return isDown ? `Broker ${id} is back.` : `Broker ${id} was killed. Press ${id} again to restart it.`;
  } catch (error) {
    return (error as Error).message;
  }
}

/** Passes on each key at once. Returns a function that restores the terminal. */
function readKeys(input: ReadStream, press: (key: string) => void): () => void {
  const read = (text: string): void => {
    for (const key of text) press(key);
  };
  input.setRawMode(true).setEncoding('utf8').on('data', read);
  return () => {
    input.off('data', read).setRawMode(false).pause();
  };
}

interface StartedSecurity {
  readonly hasTls: boolean;
  /** Undefined if the certificate is the user's own. */
  readonly certificatePath: string | undefined;
  readonly hasUsers: boolean;
  /** Whether only some users may grant rights to others. */
  readonly hasSuperUsers: boolean;
}

interface StartedServer {
  readonly addresses: readonly string[];
  /** Undefined without the live page. */
  readonly httpAddress: string | undefined;
  readonly security: StartedSecurity;
  /** Undefined if the directory is a temporary one. */
  readonly data: string | undefined;
  readonly durability: Durability;
  readonly topics: readonly string[];
}

/** Returns all that the user of a new server needs to know, with lines to paste. */
function startText(
  { addresses, httpAddress, security, data, durability, topics }: StartedServer,
  { hasColours }: Pick<Terminal, 'hasColours'>,
): string {
  const bold = (text: string): string => (hasColours ? `\u001b[1m${text}\u001b[22m` : text);
  // Clients learn about the other brokers from the first one.
  const [first] = addresses;
  const topic = topics[0] ?? 'orders';
  const isSecure = security.hasTls || security.hasUsers;
  const page = httpAddress && `${httpAddress}${security.hasUsers ? ' (log in as a user)' : ''}`;
  /** Returns the option that a program needs to connect to a secure server. */
  const secure = (option: string): string => (isSecure ? ` ${option}` : '');
  const kept = data ?? 'in a temporary directory; --data DIRECTORY keeps it';
  return [
    bold(`Tidemark ${packageVersion()} is ready for Kafka clients`),
    '',
    ...table([['broker', 'address'], ...addresses.map((address, n) => [n + 1, address])]),
    '',
    `data        ${durability === 'memory' ? 'in memory' : kept}`,
    `durability  ${durability}: ${SURVIVES[durability]}`,
    `live page   ${page ?? 'none; --http shows the cluster in the browser'}`,
    '',
    ...(isSecure ? securityLines(security, bold) : []),
    bold('Write and read'),
    `  kcat        kcat -b ${first} -t ${topic} -P${secure('-F client.properties')}`,
    `              kcat -b ${first} -t ${topic} -C${secure('-F client.properties')}`,
    `  kafkajs     new Kafka({ brokers: ['${first}']${isSecure ? ', ssl, sasl' : ''} })`,
    `  Java tools  kafka-console-producer.sh --bootstrap-server ${first} --topic ${topic}${secure('--producer.config client.properties')}`,
    `              kafka-console-consumer.sh --bootstrap-server ${first} --topic ${topic} --from-beginning${secure('--consumer.config client.properties')}`,
    '',
    '',
  ].join('\n');
}

/** Returns lines to paste into the file that the commands below name. */
function securityLines(
  { hasTls, certificatePath = 'CERTIFICATE', hasUsers, hasSuperUsers }: StartedSecurity,
  bold: (text: string) => string,
): string[] {
  const protocol = `security.protocol=${hasUsers ? 'SASL_' : ''}${hasTls ? 'SSL' : 'PLAINTEXT'}`;
  const mechanism = 'sasl.mechanism=SCRAM-SHA-256';
  const jaas =
    'sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="USER" password="PASSWORD";';
  const ofLibrdkafka = [
    protocol,
    ...(hasTls ? [`ssl.ca.location=${certificatePath}`] : []),
    ...(hasUsers ? [mechanism, 'sasl.username=USER', 'sasl.password=PASSWORD'] : []),
  ];
  const ofJava = [
    protocol,
    ...(hasTls ? ['ssl.truststore.type=PEM', `ssl.truststore.location=${certificatePath}`] : []),
    ...(hasUsers ? [mechanism, jaas] : []),
  ];
  return [
    ...(hasUsers && !hasSuperUsers
      ? ['Each user may change the rights of all. --config super.users=User:NAME leaves that to one.', '']
      : []),
    bold('client.properties for kcat, and for others with librdkafka'),
    ...ofLibrdkafka.map((line) => `  ${line}`),
    '',
    bold('client.properties for Java'),
    ...ofJava.map((line) => `  ${line}`),
    '',
  ];
}
