import { workerData } from 'node:worker_threads';

// Keeps V8's compiler threads busy with code that makes them allocate, in a heap near its limit.
const begun = new Int32Array(workerData as SharedArrayBuffer);
const CALLS = 1000;
const FIELDS = Array.from({ length: 20 }, (_, n) => `k${n}`);

/** Enough to come close to the limit, and little enough that V8 does not start to mark the heap. */
const outside = Array.from({ length: 30 }, () => new ArrayBuffer(1 << 20));

/** V8 gives a number field of a constant object its own heap number while it compiles this. */
function newFunction(n: number): (x: number) => number {
  const constants = Object.fromEntries(FIELDS.map((field, i) => [field, n + i + 0.25]));
  const sum = FIELDS.map((field) => `c.${field} * x`).join(' + ');
  return new Function('o', `const c = o; return function f${n}(x) { return ${sum}; }`)(constants);
}

function work(n: number): void {
  const f = newFunction(n);
  for (let call = 0; call < CALLS; call++) f(outside.length);
  Atomics.store(begun, 0, 1);
  // The tasks that V8 has scheduled run before the next event loop iteration, so that it schedules new ones.
  setImmediate(work, n + 1);
}

work(0);
