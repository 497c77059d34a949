// `npm run interop -- everywhere`: the same checks of our client in the process of its cluster, over TCP, and against Apache Kafka.
import { parseArgs } from 'node:util';
import { type Client, Cluster, connect } from '../../src/index.ts';
import { described, indented } from '../interop/checks.ts';
import { queues } from './checks/queues.ts';
import {
  checksOf,
  documentDifferences,
  type Finding,
  type Findings,
  PLACES,
  type Place,
  tryAll,
} from './suite.ts';
import type { AnyClient } from './trial.ts';

const USAGE = `Usage: KAFKA=HOST:PORT[,HOST:PORT] npm run interop -- everywhere [PART...]

Tries what our client can do, in the process of its cluster, over TCP, and with the Apache Kafka at the addresses in
KAFKA. It leaves its topics there. What differs becomes a table in src/docs/kafka/migration.md. With parts of their
names, only those checks run. Without KAFKA, that column stays as it is.`;

const SIDE_BY_SIDE = 4;
/** A cluster that has just started creates its own topics first, which may take longer than a check waits. */
const WARM_UP = ['a handler writes its output exactly once'];

const print = (line: string): void => void process.stdout.write(`${line}\n`);

async function tryPlace(place: Place, client: AnyClient, names: readonly string[]): Promise<Findings> {
  return tryAll(client, names, SIDE_BY_SIDE, (name, { result, error, seconds }: Finding) => {
    print(`${result === 'failed' ? 'FAILED' : result.padEnd(6)} ${place}: ${name} (${seconds.toFixed(1)} s)`);
    if (error !== undefined) print(indented(described(error)));
  });
}

async function main(names: readonly string[]): Promise<void> {
  const cluster = await Cluster.start({ brokers: 3, durability: 'memory', listen: { port: 0 } });
  const clients: Client[] = [];
  const connectTo = async (brokers: readonly string[]): Promise<Client> => {
    const client = await connect({ brokers });
    clients.push(client);
    return client;
  };
  const addresses = process.env.KAFKA?.split(',');
  const kafka = addresses === undefined ? undefined : await connectTo(addresses);
  if (kafka !== undefined) await tryAll(kafka, WARM_UP, 1);
  const findings: Record<Place, Findings> = {
    'in the process': await tryPlace('in the process', cluster, names),
    'over TCP': await tryPlace('over TCP', await connectTo(cluster.addresses), names),
    'Apache Kafka':
      kafka === undefined
        ? new Map()
        : await tryPlace(
            'Apache Kafka',
            kafka,
            names.filter((name) => !(name in queues)),
          ),
  };
  if (kafka === undefined) print('skipped: Apache Kafka: set KAFKA to its addresses');
  await Promise.all(clients.map((client) => client.close()));
  await cluster.close();
  const failed = PLACES.flatMap((place) => [...findings[place].values()]).filter(
    ({ error }) => error !== undefined,
  );
  if (failed.length === 0) documentDifferences(findings);
  const count = PLACES.reduce((sum, place) => sum + findings[place].size, 0);
  print(`\n${count - failed.length} passed, ${failed.length} failed`);
  process.exitCode = failed.length === 0 ? 0 : 1;
}

const { values, positionals } = parseArgs({ allowPositionals: true, options: { help: { type: 'boolean' } } });
if (values.help) print(USAGE);
else await main(checksOf(positionals));
