import { packageVersion } from '../engine/common/package-files.ts';
import type { Durability } from '../engine/common/types.ts';
import type { Terminal } from './command-line.ts';
import { table } from './table.ts';

const SURVIVES: Readonly<Record<Durability, string>> = {
  memory: 'acknowledged records survive the crash of brokers',
  os: 'acknowledged records survive the crash of brokers and the kill of this process',
  fsync: 'acknowledged records survive the crash of brokers, the kill of this process and a power cut',
};

export interface StartedSecurity {
  readonly hasTls: boolean;
  /** Undefined if the certificate is the user's own. */
  readonly certificatePath: string | undefined;
  readonly hasUsers: boolean;
  /** Whether only some users may grant rights to others. */
  readonly hasSuperUsers: boolean;
}

export interface StartedServer {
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
export function startText(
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
