import { execFileSync } from 'node:child_process';
import { freemem } from 'node:os';

// Each request starts a new process, because memory is only given back when a process ends.
const TOUCHED_AT_ONCE = 1e8;
/** More than one run of the benchmark needs. */
const TOUCHED_BYTES = 6e9;

process.on('message', () => {
  const times = Math.floor(Math.min(TOUCHED_BYTES, freemem() / 2) / TOUCHED_AT_ONCE);
  const script = `const held = []; while (held.length < ${times}) held.push(Buffer.alloc(${TOUCHED_AT_ONCE}, 1));`;
  execFileSync(process.execPath, ['-e', script]);
  process.send?.('touched');
});
