// The brokers of a scenario over TCP. The argument holds the arguments of BenchCluster.start() as JSON.
import { BenchCluster } from './bench-cluster.ts';
import type { ServerCall } from './log-scenario.ts';
import { serve } from './scenario-process.ts';

const [workload, isNumbered] = JSON.parse(process.argv[2]);
const starting = BenchCluster.start(workload, isNumbered);

async function call([method, ...args]: ServerCall): Promise<unknown> {
  const bench = await starting;
  return Reflect.apply(bench[method], bench, args);
}

serve(call, async () => (await starting).close());
