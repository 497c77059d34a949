import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { anomaliesOf, type Entry } from './journal.ts';

const kindsOf = (entries: Entry[], log: string[] = []): string[] =>
  anomaliesOf(entries, log).map(({ kind }) => kind);

test('the checker finds records that are lost, doubled, missing between others, or not read', () => {
  const entries: Entry[] = [
    { what: 'stored', record: 'a:0', sentMs: 0, atMs: 1 },
    { what: 'read', record: 'a:0' },
    { what: 'read', record: 'a:2' },
  ];
  assert.equal(kindsOf(entries, ['a:0']), []);
  assert.equal(kindsOf(entries, []), ['lost']);
  assert.equal(kindsOf(entries, ['a:0', 'a:0']), ['doubled']);
  assert.equal(kindsOf(entries, ['a:0', 'a:2']), ['gap']);
  assert.equal(kindsOf(entries, ['a:0', 'a:1']), ['skipped']);
});

test('the checker finds jobs that are lost or doubled', () => {
  const queued: Entry = { what: 'queued', id: '0-0', job: 'a:0' };
  assert.equal(kindsOf([queued, { ...queued, what: 'done' }]), []);
  assert.equal(kindsOf([queued]), ['lost']);
  assert.equal(kindsOf([queued, { ...queued, what: 'done', id: '0-1' }]), ['doubled']);
});

test.run();
