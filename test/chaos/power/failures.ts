// `npm run chaos -- --power`: simulates repeated power failures of a real file system under a running cluster.
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { replaceFile } from '../../../src/engine/log/files/checkpoint-files.ts';
import { brokerName } from '../../../src/engine/log/files/file-names.ts';
import {
  decodeLogsCheckpoint,
  encodeLogsCheckpoint,
  LOGS_CHECKPOINT_FILE,
} from '../../../src/engine/log/files/logs-checkpoint.ts';
import { FileDisk } from '../../../src/engine/platform/file-disk.ts';
import { Dice } from '../../sim/dice.ts';
import { SEED_VARIABLE } from '../../tools/seed.ts';
import { takeCrashes } from '../crashes.ts';
import type { Anomaly } from '../processes/journal.ts';
import { addUp } from '../round.ts';
import { Checker, type Contents, type Entry } from './checker.ts';
import { Device } from './device.ts';

/** Each device needs most of a core. With more of them, the syncs would wait for the CPU. */
const DEVICES = Math.min(4, availableParallelism());
const MAX_LOSS_MS = { os: 2_000, fsync: 0 };
const OPEN_LIMIT_MS = 180_000;
const MAX_SHOWN = 8;

interface Plan {
  readonly failures: number;
  readonly brokers: number;
  readonly seed: number;
  readonly durability: keyof typeof MAX_LOSS_MS;
}

/** Resolves to the exit code. */
export async function runPowerFailures(plan: Plan, print: (line: string) => void): Promise<number> {
  if (process.platform !== 'linux' || process.getuid?.() !== 0)
    throw new Error('--power mounts loop devices, so it needs Linux and root, with mkfs.ext4 and python3.');
  const devices = Array.from({ length: Math.min(DEVICES, plan.failures) }, () => new Device());
  const checkers = devices.map(() => new Checker(MAX_LOSS_MS[plan.durability]));
  const anomalies: Anomaly[] = [];
  let failures = 0;
  let isStopped = false;
  const stop = (): void => {
    isStopped = true;
  };
  process.once('SIGINT', stop).once('SIGTERM', stop);
  const seeds = new Dice(plan.seed);
  const runOn = async (device: Device, checker: Checker): Promise<void> => {
    const dice = seeds.fork();
    await device.format();
    for (let isLast = false; !isLast && !isStopped; ) {
      // The last start only verifies.
      isLast = failures === plan.failures;
      if (!isLast && ++failures % 10 === 0) print(`power failure ${failures} of ${plan.failures}`);
      anomalies.push(...(await runUntilPowerFailure(device, checker, plan, dice, isLast)));
      // A disk that stalls can cause a loss, so the run goes on to show how often that happens.
      if (anomalies.some(({ kind }) => kind !== 'lost')) stop();
    }
  };
  await Promise.all(
    devices.map((device, index) =>
      runOn(device, checkers[index])
        .catch((error) => anomalies.push({ kind: 'device', message: error.message }))
        .finally(() => device.remove()),
    ),
  );
  for (const { kind, message } of anomalies.slice(0, MAX_SHOWN)) print(`${kind}: ${message}`);
  const result = {
    ...plan,
    failures,
    promised: addUp(checkers.map(({ promised }) => promised)),
    lost: checkers.reduce((sum, { lost }) => sum + lost.count, 0),
    oldestLostMs: Math.max(...checkers.map(({ lost }) => lost.oldestMs)),
    anomalies: addUp(anomalies.map(({ kind }) => ({ [kind]: 1 }))),
  };
  print(JSON.stringify(result));
  return isStopped || anomalies.length > 0 ? 1 : 0;
}

/** Starts the application, checks what it finds, lets it work, and simulates a power failure. */
async function runUntilPowerFailure(
  device: Device,
  checker: Checker,
  plan: Plan,
  dice: Dice,
  isLast: boolean,
): Promise<Anomaly[]> {
  await device.mount();
  const dataDir = join(device.mountPoint, 'data');
  for (let id = 1; id <= plan.brokers; id++) await simulateReboot(join(dataDir, brokerName(id)));
  const journal = join(device.root, 'journal');
  writeFileSync(journal, '');
  const args = [dataDir, journal, `${plan.brokers}`, plan.durability];
  const child = fork(new URL('./application.js', import.meta.url), args, {
    stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
    env: { ...process.env, [SEED_VARIABLE]: `${dice.below(1e9)}` },
  });
  let errors = '';
  child.stderr?.on('data', (text) => {
    errors += text;
  });
  const ended = once(child, 'close');
  const anomalies: Anomaly[] = [];
  const opened = once(child, 'message').then(([contents]) => {
    anomalies.push(...checker.check(contents as Contents));
    return true;
  });
  let failureMs: number;
  try {
    // One in ten power failures hits the start, and with it the recovery from the previous power failure.
    if (!isLast && dice.percent(10)) await sleep(dice.between(200, 1_500));
    else if (
      await Promise.race([opened, ended.then(() => false), sleep(OPEN_LIMIT_MS, false, { ref: false })])
    )
      await sleep(isLast ? 0 : workMs(dice));
    else anomalies.push({ kind: 'not-opened', message: errors });
    if (child.exitCode !== null || child.signalCode !== null)
      anomalies.push({ kind: 'ended', message: errors });
    failureMs = await device.failPower();
  } finally {
    child.kill('SIGKILL');
    await ended;
    await device.unmount();
  }
  const lines = readFileSync(journal, 'utf8').split('\n').slice(0, -1);
  const entries: Entry[] = lines.map((line) => JSON.parse(line));
  for (const entry of entries)
    if (entry.what === 'failed' && entry.atMs < failureMs)
      anomalies.push({ kind: 'failed', message: entry.message });
  checker.add(entries, failureMs);
  return [...anomalies, ...takeCrashes()];
}

/** Only the device has lost its power. With the same boot id, a broker would take lost writes for corruption. */
async function simulateReboot(logDir: string): Promise<void> {
  const path = join(logDir, LOGS_CHECKPOINT_FILE);
  if (!existsSync(path)) return;
  const checkpoint = { ...decodeLogsCheckpoint(path, readFileSync(path)), boot: 'earlier' };
  await replaceFile(new FileDisk(logDir), LOGS_CHECKPOINT_FILE, encodeLogsCheckpoint(checkpoint));
}

/** Retention first runs after 5 seconds, and compaction after 10. */
function workMs(dice: Dice): number {
  return dice.percent(25) ? dice.between(8_000, 13_000) : dice.between(1_000, 6_500);
}
