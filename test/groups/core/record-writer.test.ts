import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { GroupError } from '../../../src/groups/core/membership.ts';
import { RecordWriter } from '../../../src/groups/core/record-writer.ts';

interface TestRecord {
  readonly value: number | null;
}

test('a deletion that is committed is not written again because an earlier write has failed', () => {
  const appends: { readonly records: readonly TestRecord[]; done(error: GroupError): void }[] = [];
  const writer = new RecordWriter<TestRecord>(
    (records, done) => appends.push({ records, done: (error) => done(error, 0) }),
    () => 'key',
  );
  const write = (value: number | null): void => {
    writer.put({ value });
    writer.write(() => undefined, 0);
  };
  write(1);
  write(null);
  const [first, second] = appends;
  first.done('COORDINATOR_NOT_AVAILABLE');
  second.done('NONE');
  writer.write(() => undefined, 0);
  assert.equal(writer.records, []);
  assert.is(appends.length, 2);
});

test.run();
