import { clientOf, openSession } from '../../src/cluster/client/open.ts';
import type { Client, Cluster } from '../../src/index.ts';

/** Requests of Tidemark have higher keys. */
const MAX_KAFKA_KEY = 9_999;

/** A client that takes our brokers for those of Apache Kafka: it sends them no request that only Tidemark serves. */
export async function connectAsToKafka(cluster: Cluster): Promise<Client> {
  const session = await openSession(cluster.addresses, 30_000);
  session.serves = ({ key }) => key <= MAX_KAFKA_KEY;
  return clientOf(session);
}
