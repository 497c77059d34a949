import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { anomaliesOf, type Entry, type Journal } from './journal.ts';

const kindsOf = (journals: Journal[], log: string[] = []): string[] =>
  anomaliesOf(journals, log).map(({ kind }) => kind);
const begun = (attempt: number, atMs: number, id = '0-0'): Entry => ({
  what: 'begun',
  id,
  job: 'a:0',
  attempt,
  atMs,
});

test('the checker finds records that are lost, doubled, missing between others, or not read', () => {
  const entries: Entry[] = [
    { what: 'stored', record: 'a:0', sentMs: 0, atMs: 1 },
    { what: 'read', record: 'a:0' },
    { what: 'read', record: 'a:2' },
  ];
  const journals = [{ name: 'a', entries }];
  assert.equal(kindsOf(journals, ['a:0']), []);
  assert.equal(kindsOf(journals, []), ['lost']);
  assert.equal(kindsOf(journals, ['a:0', 'a:0']), ['doubled']);
  assert.equal(kindsOf(journals, ['a:0', 'a:2']), ['gap']);
  assert.equal(kindsOf(journals, ['a:0', 'a:1']), ['skipped']);
});

test('the checker finds jobs that are lost or doubled', () => {
  const queued: Entry = { what: 'queued', id: '0-0', job: 'a:0' };
  const done: Entry = { what: 'done', job: 'a:0' };
  assert.equal(kindsOf([{ name: 'a', entries: [queued, begun(1, 0), done] }]), []);
  assert.equal(kindsOf([{ name: 'a', entries: [queued, begun(1, 0)] }]), ['lost']);
  assert.equal(kindsOf([{ name: 'a', entries: [queued, begun(1, 0, '0-1'), done] }]), ['doubled']);
});

test('the checker allows a second attempt only after the death or a stall of the first worker', () => {
  const second = { name: 'b', entries: [begun(2, 9_000)] };
  const entries = [begun(1, 1_000)];
  const stalled: Entry = { what: 'stalled', fromMs: 2_000, toMs: 8_000 };
  assert.equal(kindsOf([{ name: 'a', entries }, second]), ['held twice']);
  assert.equal(kindsOf([{ name: 'a', entries, killedMs: 9_500 }, second]), ['held twice']);
  assert.equal(kindsOf([{ name: 'a', entries, killedMs: 2_000 }, second]), []);
  assert.equal(kindsOf([{ name: 'a', entries: [...entries, stalled] }, second]), []);
  assert.equal(kindsOf([{ name: 'a', entries: [begun(2, 1_000)], killedMs: 2_000 }, second]), ['held twice']);
});

test.run();
