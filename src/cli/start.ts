import { hostname } from 'node:os';
import { resolve } from 'node:path';
import type { ReadStream } from 'node:tty';
import { Command, Option } from 'commander';
import { TidemarkError } from '../engine/common/errors.ts';
import type { Logger } from '../engine/common/observers.ts';
import { packageVersion } from '../engine/common/package-files.ts';
import type { RecoveryProgress, TopicStatus } from '../engine/common/status-types.ts';
import type { Durability } from '../engine/common/types.ts';
import { holdsCluster } from '../engine/data-directory/directory-layout.ts';
import { Cluster } from '../index.ts';
import { list, listenAddress, type TopicArgument, topic, wholeNumber, wholeNumbers } from './arguments.ts';
import { CommandError, examples, exitCodeOf, inCommandLineTerms, type Terminal } from './command-line.ts';
import { table } from './output.ts';
import { recordProfiles, writeProfileText } from './profile.ts';
import { ProgressLine } from './progress.ts';
import { propertyOrFile } from './properties-file.ts';
import { readUsers } from './security-options.ts';
import { statusText } from './status-text.ts';
import { StopSignals } from './stop-signals.ts';

const DEFAULT_BROKERS = 3;
const STOP_KEYS = ['q', '\u0003', '\u0004'];
const KEYS_HELP =
  'Keys: 1 to 9 kill and restart a broker, s shows the status, q or Ctrl-C stops the cluster.';
const DURABILITY_TEXT: Readonly<Record<Durability, string>> = {
  memory: 'acknowledged records survive broker crashes',
  os: 'acknowledged records survive broker crashes and a crash of this process',
  fsync: 'acknowledged records survive broker crashes, a crash of this process and power loss',
};

interface StartOptions {
  readonly port: number;
  readonly host: string;
  readonly advertise?: string;
  readonly brokers?: number;
  readonly brokerIds?: readonly number[];
  readonly racks?: readonly string[];
  readonly data?: string;
  readonly durability?: Durability;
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
    .description('start a cluster that Kafka clients can connect to')
    .option('--port <port>', 'port of the first broker; 0 picks free ports', wholeNumber, 9092)
    .option('--host <address>', 'address to listen on; 0.0.0.0 for all interfaces', '127.0.0.1')
    .option(
      '--advertise <host[:port]>',
      'address at which clients reach the first broker, or a comma-separated list with one for each broker',
    )
    .option('--brokers <number>', 'number of brokers (default: 3, or as many as --data has)', wholeNumber)
    .addOption(
      new Option('--broker-ids <ids>', 'comma-separated ids of the brokers (default: 1,2,3)')
        .argParser(wholeNumbers)
        .conflicts('brokers'),
    )
    .option('--racks <names>', 'comma-separated racks, one for each broker', list)
    .option('--data <directory>', 'the data directory (default: a temporary directory)')
    .addOption(
      new Option(
        '--durability <level>',
        'what an acknowledged record survives (default: as --data has, or os)',
      ).choices(['memory', 'os', 'fsync']),
    )
    .option(
      '--config <name=value|file>',
      'set a broker or topic property by its Kafka name, or read a server.properties',
      propertyOrFile,
    )
    .option('--topic <name[:partitions]>', 'create this topic if it does not exist', topic)
    .option(
      '--http [port]',
      'serve the web console, metrics and health checks (default: 8080)',
      listenAddress,
    )
    .option('--users <file>', 'require authentication; the file has a name:password line for each user')
    .option('--tls', 'enable TLS with a generated certificate')
    .option('--cert <file>', 'enable TLS with this certificate')
    .option('--key <file>', 'the private key for --cert')
    .option('--client-ca <file>', 'require client certificates signed by this CA')
    .addOption(
      new Option('--log-level <level>', 'log broker and partition events to stderr as JSON lines').choices(
        LOG_LEVELS,
      ),
    )
    .option(
      '--profile <directory>',
      'write a CPU profile of each broker and a summary to this directory on exit',
      (directory) => resolve(directory),
    )
    .option('--json', 'print only one line, with the addresses, once the brokers are ready')
    .addHelpText(
      ...examples('tidemark start --topic orders:3', 'tidemark start --brokers 1 --data ./data --http'),
    )
    .addHelpText(
      'after',
      '\n--config and --topic can be repeated. Ctrl-C stops the cluster gracefully, and a second Ctrl-C stops it immediately.',
    )
    .action((options: StartOptions) => start(options, terminal));
}

async function start(options: StartOptions, terminal: Terminal): Promise<void> {
  const { topic: topics = [], logLevel } = options;
  const logger = logLevel && jsonLogger(logLevel, (line) => terminal.err(line));
  const log = (event: string, message: string): void => {
    if (logger === undefined) terminal.err(`${message}\n`);
    else logger.info({ event }, message);
  };
  const signals = new StopSignals(() => log('stop', 'Stopping. Press Ctrl-C again to stop immediately.'));
  showWarnings(terminal, logger);
  const { profile } = options;
  const stopProfiling = profile === undefined ? undefined : await recordProfiles(profile);
  const cluster = await startCluster(options, terminal, logger);
  try {
    await createTopics(cluster, topics);
    terminal.out(options.json ? addressesJson(cluster) : banner(cluster, options, terminal));
    if (logger === undefined) await runUntil(signals, cluster, terminal);
    else {
      log('start', 'The brokers are ready.');
      await signals.requested;
    }
  } finally {
    await cluster.close();
    await stopProfiling?.();
    signals.dispose();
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
  const { port, host, data, durability, config, brokerIds, racks, http = false } = options;
  const { brokers = brokerIds?.length ?? DEFAULT_BROKERS } = options;
  const advertise = options.advertise?.includes(',') ? list(options.advertise) : options.advertise;
  const security = listenSecurity(options);
  const isNew = data === undefined || !holdsCluster(data);
  try {
    const cluster = await Cluster.start({
      durability,
      // Shows the progress of checking logs that were not closed cleanly.
      onRecovery: checkedBytes((bytes) => progress.add(bytes)),
      listen: { port, host, advertise, ...security },
      http: http && { ...(http !== true && http), faults: true },
      brokers: isNew ? brokers : undefined,
      brokerIds,
      racks,
      ...(data !== undefined && { dataDir: data }),
      config,
      logger,
    });
    if (!isNew && options.brokers !== undefined) await resize(cluster, options.brokers, racks, terminal);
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
    throw new CommandError('--cert and --key must be used together.');
  if (clientCa !== undefined && cert === undefined)
    throw new CommandError('--client-ca requires --cert and --key.');
  return {
    users: users === undefined ? undefined : readUsers(users),
    tls: cert !== undefined && key !== undefined ? { cert, key, clientCa: clientCa || undefined } : tls,
  };
}

/**
 * Adds or removes brokers until the cluster has `brokers` of them. Throws if too few brokers would remain for the
 * replicas of a partition.
 */
async function resize(
  cluster: Cluster,
  brokers: number,
  racks: StartOptions['racks'],
  terminal: Terminal,
): Promise<void> {
  const { brokers: existing, topics } = cluster.status();
  const leaving = existing.slice(brokers).reverse();
  const needsMore = ({ partitions }: TopicStatus): boolean =>
    partitions.some(({ replicas }) => replicas.length > brokers);
  try {
    if (leaving.length > 0 && topics.some(needsMore))
      throw new CommandError(
        `The directory has ${existing.length} brokers, and partitions with more than ${brokers} replicas, so no broker was removed. Start without --brokers, run \`tidemark reassign --all --replicas ${brokers}\`, and try again.`,
      );
    const lastId = Math.max(...existing.map(({ id }) => id));
    for (let n = 0; n < brokers - existing.length; n++)
      await cluster.addBroker({ rack: racks?.[lastId + n] });
    for (const { id } of leaving) await cluster.removeBroker(id, { reassign: true });
  } catch (error) {
    await cluster.close();
    throw error;
  }
  if (brokers > existing.length)
    terminal.err(
      `${brokers - existing.length} brokers have joined. \`tidemark rebalance\` gives them their share of the partitions.\n`,
    );
  for (const { id } of leaving)
    terminal.err(`Broker ${id} has left. Its directory, broker-${id}, is not needed any more.\n`);
}

/** Returns an `onRecovery` listener that calls `add` with the number of bytes checked since the previous report. */
function checkedBytes(add: (bytes: number) => void): (progress: RecoveryProgress) => void {
  const done = new Map<string, number>();
  return ({ broker, topic, partition, doneBytes }) => {
    const log = `${broker} ${topic} ${partition}`;
    add(doneBytes - (done.get(log) ?? 0));
    done.set(log, doneBytes);
  };
}

async function createTopics({ admin, config }: Cluster, topics: readonly TopicArgument[]): Promise<void> {
  const defaultPartitions = Number(config['num.partitions'].value);
  const existing = await admin.listTopics();
  const missing = topics.filter(({ name }) => !existing.includes(name));
  await Promise.all(
    missing.map(({ name, partitions = defaultPartitions }) => admin.createTopic(name, { partitions })),
  );
}

async function runUntil(signals: StopSignals, cluster: Cluster, terminal: Terminal): Promise<void> {
  const { keys } = terminal;
  if (keys === undefined) return signals.requested;
  terminal.err(`${KEYS_HELP}\n`);
  const release = readKeys(keys, (key) => void handleKey(key, cluster, terminal, signals.stop));
  try {
    await signals.requested;
  } finally {
    release();
  }
}

/** Prints process warnings without the prefix that Node.js adds. */
function showWarnings(terminal: Terminal, logger: Logger | undefined): void {
  process.removeAllListeners('warning');
  process.on('warning', ({ message }) => {
    const text = withOptionNames(message);
    if (logger === undefined) terminal.err(`tidemark: ${text}\n`);
    else logger.warn({ event: 'warning' }, text);
  });
}

/** Replaces the library's option names in a message with the command's flags. */
function withOptionNames(message: string): string {
  return inCommandLineTerms(message)
    .replace(/\bhttp\.(?:port|host)/g, '--http')
    .replace(/\bport(?= 0\b)/g, '--port')
    .replace(/(?<!\{ )\bdataDir\b/g, '--data');
}

/** The level numbers of pino. */
const LEVELS = { info: 30, warn: 40, error: 50 } as const;

type LogLevel = keyof typeof LEVELS;
const LOG_LEVELS = Object.keys(LEVELS) as LogLevel[];

/** Creates a logger that writes JSON lines in pino's format. */
function jsonLogger(minLevel: LogLevel, write: (line: string) => void): Logger {
  const base = { pid: process.pid, hostname: hostname() };
  const at =
    (level: LogLevel) =>
    (fields: object, msg: string): void => {
      if (LEVELS[level] < LEVELS[minLevel]) return;
      write(`${JSON.stringify({ level: LEVELS[level], time: Date.now(), ...base, ...fields, msg })}\n`);
    };
  return { info: at('info'), warn: at('warn'), error: at('error') };
}

export async function handleKey(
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

/** Kills a broker, or restarts it if it is down. Resolves to the message to print. */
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

/** Reads keys in raw mode. Returns a function that restores the terminal. */
function readKeys(input: ReadStream, onKey: (key: string) => void): () => void {
  const read = (text: string): void => {
    for (const key of text) onKey(key);
  };
  input.setRawMode(true).setEncoding('utf8').on('data', read);
  return () => {
    input.off('data', read).setRawMode(false).pause();
  };
}

function addressesJson({ addresses, httpAddress: http, certificatePath: certificate }: Cluster): string {
  return `${JSON.stringify({ bootstrap: addresses.join(','), brokers: addresses, http, certificate })}\n`;
}

/** Returns the text that is printed once the cluster is ready. It includes client commands that users can copy. */
function banner(cluster: Cluster, options: StartOptions, { hasColors }: Terminal): string {
  const { httpAddress, durability } = cluster;
  const { brokers } = cluster.status();
  const bold = (text: string): string => (hasColors ? `\u001b[1m${text}\u001b[22m` : text);
  // Clients discover the other brokers through the first one.
  const [{ endpoint: first }] = brokers;
  const topic = options.topic?.[0].name ?? 'orders';
  const hasUsers = options.users !== undefined;
  const isSecure = cluster.certificate !== undefined || hasUsers;
  const consoleAddress = httpAddress && `${httpAddress}${hasUsers ? ' (log in as a user)' : ''}`;
  const secure = (option: string): string => (isSecure ? ` ${option}` : '');
  const location =
    options.data === undefined
      ? 'in a temporary directory; --data DIRECTORY keeps it'
      : resolve(options.data);
  return [
    bold(`Tidemark ${packageVersion()} is ready for Kafka clients`),
    '',
    ...table([['broker', 'address'], ...brokers.map(({ id, endpoint }) => [id, endpoint ?? ''])]),
    '',
    `data        ${durability === 'memory' ? 'in memory' : location}`,
    `durability  ${durability}: ${DURABILITY_TEXT[durability]}`,
    `web console ${consoleAddress ?? 'none; --http shows the cluster in the browser'}`,
    '',
    ...(isSecure ? securityLines(cluster, hasUsers, bold) : []),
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

/** Returns the contents of the `client.properties` that the banner's commands refer to. */
function securityLines(cluster: Cluster, hasUsers: boolean, bold: (text: string) => string): string[] {
  const { certificate, certificatePath = 'CERTIFICATE', config } = cluster;
  const hasTls = certificate !== undefined;
  const protocol = `security.protocol=${hasUsers ? 'SASL_' : ''}${hasTls ? 'SSL' : 'PLAINTEXT'}`;
  const mechanism = 'sasl.mechanism=SCRAM-SHA-256';
  const jaas =
    'sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="USER" password="PASSWORD";';
  const librdkafkaLines = [
    protocol,
    ...(hasTls ? [`ssl.ca.location=${certificatePath}`] : []),
    ...(hasUsers ? [mechanism, 'sasl.username=USER', 'sasl.password=PASSWORD'] : []),
  ];
  const javaLines = [
    protocol,
    ...(hasTls ? ['ssl.truststore.type=PEM', `ssl.truststore.location=${certificatePath}`] : []),
    ...(hasUsers ? [mechanism, jaas] : []),
  ];
  return [
    ...(hasUsers && config['super.users'].value === ''
      ? ['Every user can change all ACLs. To restrict that, use --config super.users=User:NAME.', '']
      : []),
    bold('client.properties for kcat, and other librdkafka clients'),
    ...librdkafkaLines.map((line) => `  ${line}`),
    '',
    bold('client.properties for Java'),
    ...javaLines.map((line) => `  ${line}`),
    '',
  ];
}
