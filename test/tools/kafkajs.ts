import { Kafka, type KafkaConfig, logLevel } from 'kafkajs';

/** A silent kafkajs client. Its default of one second for a connection is too short on a busy machine. */
export function newKafka(brokers: readonly string[], config: Omit<KafkaConfig, 'brokers'> = {}): Kafka {
  const timeouts = { connectionTimeout: 30_000, authenticationTimeout: 30_000 };
  return new Kafka({ brokers: [...brokers], logLevel: logLevel.NOTHING, ...timeouts, ...config });
}
