// `npm run sim -- --wide`: one partition with a replica on each of a hundred brokers.
import { runWide } from './cluster/wide.ts';

export async function showWide(
  brokers: number,
  seconds: number,
  print: (line: string) => void,
): Promise<number> {
  const result = await runWide(brokers, seconds);
  const { simulatedMs, wallMs, events, messages, iterations, records, violation } = result;
  const { behindRecords, behindMs, commitMs, inSync, failoverMs, returnMs } = result;
  const ms = (value: number): string => `${value.toFixed(value < 10 ? 2 : 0)} ms`;
  print(`${brokers} brokers, one partition with a leader and ${result.followers} followers`);
  print(
    `  simulated  ${(simulatedMs / 1_000).toFixed(1)} s in ${(wallMs / 1_000).toFixed(1)} s; ${events} events, ${iterations} iterations, ${messages} messages`,
  );
  print(`  committed  ${records} records; after the append p50 ${ms(commitMs.p50)}, max ${ms(commitMs.max)}`);
  print(
    `  followers  lag by p50 ${behindRecords.p50}, max ${behindRecords.max} records; a batch reaches their logs after p50 ${ms(behindMs.p50)}, max ${ms(behindMs.max)}`,
  );
  print(
    `  failover   ${ms(failoverMs)} from the leader's death to the next commit; ${ms(returnMs)} from its restart until it is in sync`,
  );
  print(`  in sync    ${inSync[0]} at first, ${inSync[1]} after the leader's death, ${inSync[2]} at the end`);
  print(
    violation === undefined
      ? '  verified   all replicas hold the same bytes, and no invariant is violated'
      : `  VIOLATED   ${violation}`,
  );
  return violation === undefined ? 0 : 1;
}
