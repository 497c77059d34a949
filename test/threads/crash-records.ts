// Starts and kills the processes of the crash tests. They import this module too, so it loads no other.
import { type ChildProcess, spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { fileURLToPath } from 'node:url';

export const TOPIC = 'crash';
export const PARTITIONS = 3;

export function hashOf(value: Uint8Array | string): string {
  return createHash('sha256').update(value).digest('hex').slice(0, 16);
}

/** Hashes of acknowledged records by "partition offset". */
export type Acknowledged = Map<string, string>;

/**
 * Runs a child that writes, kills it, and records what was acknowledged to it. `delayMs` counts from the child's
 * first line that begins with `after`.
 */
export async function runAndKill(
  dataDir: string,
  run: string,
  delayMs: number,
  acknowledged: Acknowledged,
  durability: string,
  after: 'ready' | 'acked',
): Promise<void> {
  const script = fileURLToPath(new URL('./crash-child.js', import.meta.url));
  const child = spawn(process.execPath, [...process.execArgv, script, dataDir, run, durability], {
    stdio: ['ignore', 'pipe', 'pipe'],
    timeout: 60_000,
    killSignal: 'SIGKILL',
  });
  let errors = '';
  child.stderr.setEncoding('utf8').on('data', (chunk: string) => {
    errors += chunk;
  });
  let output = '';
  let killing = false;
  child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
    output += chunk;
    if (killing || !`\n${output}`.includes(`\n${after}`)) return;
    killing = true;
    setTimeout(() => child.kill('SIGKILL'), delayMs);
  });
  const signal = await endOf(child);
  if (signal !== 'SIGKILL' || !killing)
    throw new Error(`the child ended before it was killed: ${errors}${output.slice(-500)}`);
  // The last line may be incomplete.
  for (const line of output.slice(0, output.lastIndexOf('\n')).split('\n').slice(1)) {
    const [, partition, offset, hash] = /^acked (\d+) (\d+) (\w+)$/.exec(line) ?? [];
    if (hash === undefined) throw new Error(`unexpected output of the child: ${line}`);
    const place = `${partition} ${offset}`;
    if (acknowledged.has(place)) throw new Error(`two records were acknowledged at ${place}`);
    acknowledged.set(place, hash);
  }
}

function endOf(child: ChildProcess): Promise<NodeJS.Signals | null> {
  return new Promise((resolve) => child.on('close', (_, signal) => resolve(signal)));
}
