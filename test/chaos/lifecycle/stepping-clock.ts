// Loaded into each thread of the host: lets its wall clock step, as when a laptop wakes up or the time is set.
import { readFileSync } from 'node:fs';

const POLL_INTERVAL_MS = 50;

const trueNow = Date.now;
let stepMs = 0;
Date.now = () => trueNow() + stepMs;
setInterval(() => {
  stepMs = Number(readFileSync(process.env.CLOCK_FILE as string, 'utf8'));
}, POLL_INTERVAL_MS).unref();
