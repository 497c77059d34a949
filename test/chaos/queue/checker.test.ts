import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { checkHistory } from './checker.ts';
import { DRIVER, type Entry, LEASE_MS, type Note, type Request } from './history.ts';

const queue = 'ordered';
const at = (atMs: number, process: string, note: Note): Entry => ({ ...note, process, atMs });
const violated = (...entries: Entry[][]): string[] =>
  checkHistory(entries.flat()).violations.map(({ check }) => check);

function call(fromMs: number, toMs: number, request: Request, result?: unknown): Entry[] {
  const name = `${request.op} ${fromMs}`;
  return [
    at(fromMs, 'caller', { what: 'call', call: name, queue, request }),
    at(toMs, 'caller', { what: 'response', call: name, result }),
  ];
}

const send = (atMs: number, id: string): Entry[] =>
  call(atMs, atMs + 1, { op: 'send', jobs: [{ id, key: 'k', value: { token: id, workMs: 0 } }] });

/** The run has the name of its process. */
function run(fromMs: number, toMs: number, process: string, id: string): Entry[] {
  return [
    at(fromMs, process, { what: 'start', run: process, queue, id, key: 'k', token: id, attempt: 1 }),
    at(toMs, process, { what: 'end', run: process, end: 'returned' }),
  ];
}

const event = (atMs: number, type: 'completed' | 'cancelled' | 'stalled', content?: string): Entry[] => [
  at(atMs, DRIVER, { what: 'event', queue, type, id: 'a', content }),
];

test('a read may show any state that its job had during the call, and no earlier one', () => {
  const job = [...send(1, 'a'), ...run(10, 20, 'p', 'a'), ...event(30, 'completed', 'p')];
  const waiting = { id: 'a', token: 'a', state: 'waiting', attempts: 0, stalls: 0, errors: [] };
  assert.equal(violated(job, call(5, 50, { op: 'get', id: 'a' }, waiting)), []);
  assert.equal(violated(job, call(15, 50, { op: 'get', id: 'a' }, waiting)), ['2 reads show the state']);
  assert.equal(violated(job, call(5, 50, { op: 'get', id: 'a' })), ['1 no job is lost']);
});

test('a job that was cancelled cannot complete', () => {
  const job = [...send(1, 'a'), ...run(10, 20, 'p', 'a'), ...call(12, 14, { op: 'cancel', id: 'a' }, true)];
  assert.equal(violated(job, event(15, 'cancelled')), []);
  assert.equal(violated(job, event(15, 'cancelled'), event(30, 'completed', 'p')), ['2 a job ends once']);
});

test('only a long stop of its own process excuses a handler that has lost its job', () => {
  const twice = [
    ...send(1, 'a'),
    ...run(10, 9_000, 'p', 'a'),
    ...event(3_000, 'stalled'),
    ...run(3_100, 3_200, 'q', 'a'),
  ];
  const stopped = (target: string, forMs: number): Entry[] => [
    at(1_000 + forMs, DRIVER, { what: 'stopped', target, fromMs: 1_000 }),
  ];
  const both = ['4 only dead workers stall', '5 a key runs one job'];
  assert.equal(violated(twice, stopped('p', LEASE_MS)), []);
  assert.equal(violated(twice, stopped('p', LEASE_MS / 4)), both);
  assert.equal(violated(twice, stopped('caller', LEASE_MS)), both);
});

test.run();
