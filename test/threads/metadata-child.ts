// A process that changes topics until it is killed, and prints what was acknowledged:
//   node metadata-child.js DATA_DIR RUN DURABILITY
//   ready                                 the cluster has started
//   begun <topic> <change>                the change was requested, and may take place or not
//   done <topic>                          it was acknowledged
// Each topic has one change at a time, and several topics change at once.

import { packageModule } from '../../src/engine/common/package-files.ts';
import type * as Tidemark from '../../src/index.ts';
import { makeStdoutBlocking } from '../tools/blocking-stdout.ts';
import { type Change, changeAfter, type State, stateAfter, topicOf } from './metadata-changes.ts';

// This process starts many times, and the bundle loads in a third of the time that its modules take.
const { Cluster } = packageModule('./index.js') as typeof Tidemark;
makeStdoutBlocking();
const [dataDir, run, durability] = process.argv.slice(2);
const TOPICS = 8;

// A busy machine must not fence a broker.
const config = { 'broker.session.timeout.ms': 60_000 };
const cluster = await Cluster.start({
  brokers: 3,
  dataDir,
  durability: durability as Tidemark.Durability,
  config,
});
process.stdout.write('ready\n');

async function apply(name: string, change: Change): Promise<void> {
  const { admin } = cluster;
  switch (change.what) {
    case 'create':
      await admin.createTopic(name, {
        partitions: change.partitions,
        replicationFactor: 3,
        config: { 'retention.ms': change.retentionMs },
      });
      break;
    case 'delete':
      await admin.deleteTopic(name);
      break;
    case 'grow':
      await admin.createPartitions(name, change.partitions);
      break;
    case 'alter':
      await admin.alterTopicConfig(name, { set: { 'retention.ms': change.retentionMs } });
      break;
  }
}

async function changeTopic(number: number): Promise<never> {
  const name = `topic-${number}`;
  let topic: State = await topicOf(cluster, name);
  for (let n = 0; ; n++) {
    const change = changeAfter(topic, `${run} ${number} ${n}`);
    process.stdout.write(`begun ${name} ${JSON.stringify(change)}\n`);
    await apply(name, change);
    process.stdout.write(`done ${name}\n`);
    topic = stateAfter(topic, change);
  }
}

await Promise.all(Array.from({ length: TOPICS }, (_, number) => changeTopic(number)));
