import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { GroupError } from '../../../src/groups/core/membership.ts';
import { RecordWriter } from '../../../src/groups/core/record-writer.ts';

interface TestRecord {
  readonly value: number | null;
}

test('a deletion that is committed is not written again because an earlier write has failed', () => {
  const appends: { readonly records: readonly TestRecord[]; done(error: GroupError): void }[] = [];
  const unwritten = new RecordWriter<TestRecord>(
    (records, done) => appends.push({ records, done: (error) => done(error, 0) }),
    () => 'key',
  );
  const write = (value: number | null): void => {
    unwritten.put({ value });
    unwritten.write(() => undefined, 0);
  };
  write(1);
  write(null);
  const [first, second] = appends;
  first.done('COORDINATOR_NOT_AVAILABLE');
  second.done('NONE');
  unwritten.write(() => undefined, 0);
  assert.equal(unwritten.records, []);
  assert.is(appends.length, 2);
});

test.run();
