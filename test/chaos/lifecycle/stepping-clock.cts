// Lets the wall clock of a thread step, as when a laptop wakes up or the time is set. CLOCK_FILE has the offset.
// It is CommonJS, because only --require reaches the threads of brokers. There it leaves a file as proof.
const { readFileSync, writeFileSync } = process.getBuiltinModule('node:fs');

if (process.getBuiltinModule('node:worker_threads').workerData?.cachedScript === './broker-thread.cjs')
  writeFileSync(`${process.env.CLOCK_FILE}-in-broker`, '');

const MAX_AGE_MS = 10;

const trueNow = Date.now;
let stepMs = 0;
let readAtMs = Number.NEGATIVE_INFINITY;
// A timer would let a process that was stopped use the old time first.
Date.now = () => {
  if (performance.now() - readAtMs > MAX_AGE_MS) {
    readAtMs = performance.now();
    stepMs = Number(readFileSync(process.env.CLOCK_FILE as string, 'utf8') || stepMs);
  }
  return trueNow() + stepMs;
};
