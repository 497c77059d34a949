// Writes a log of every kind, prints "written", and is killed:
//   node corruption-child.js CLUSTER_OPTIONS_AS_JSON
import { FAST_SCRUB, startQuietly } from './corruption-fixtures.ts';
import { writeEveryKind } from './corruption-workload.ts';

await writeEveryKind(await startQuietly({ maintenance: FAST_SCRUB, ...JSON.parse(process.argv[2]) }));
process.stdout.write('written', () => process.kill(process.pid, 'SIGKILL'));
