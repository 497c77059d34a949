// The brokers of the scenarios over TCP. The argument is a ClusterSetting as JSON.
import { BenchCluster } from './bench-cluster.ts';
import type { ServerRequest, ServerSample, Target } from './log-scenario.ts';
import { ownCpuMs } from './machine.ts';
import { serve } from './scenario-process.ts';

const starting = BenchCluster.start({ ...JSON.parse(process.argv[2]), listen: { port: 0 } });
const watching = starting.then((bench) => bench.watchLags());

async function respond(request: ServerRequest): Promise<Target | ServerSample> {
  const [bench, newLags] = await Promise.all([starting, watching]);
  if (request.do === 'sample') return { cpuMs: ownCpuMs(), lagsMs: newLags() };
  bench.count(request.counts);
  await (request.isLast ? bench.replaceTopic() : bench.replaceTopicIfLarge());
  return { addresses: bench.cluster.addresses, topic: bench.topic, maxRecords: bench.maxRecords };
}

serve(respond);
process.on('disconnect', async () => (await starting).close().finally(() => process.exit()));
