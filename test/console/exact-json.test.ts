import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { parseExact, stringifyExact } from '../../src/console/exact-json.ts';

test('numbers keep their digits, and strings that look like them stay strings', () => {
  for (const text of [
    '1234567890123456789',
    '[-1234567890123456789,0.12345678901234567890,1e999,10.50,-0,1E+2,7,null,true]',
    '{"id":{"1.0":9007199254740993},"text":"1.0 \\" 1234567890123456789 \\\\","next":1.0}',
    '{"__proto__":1.0}',
  ])
    assert.is(stringifyExact(parseExact(text)), text);
  assert.is(stringifyExact(parseExact('[ 1.0 ]'), 2), '[\n  1.0\n]');
});

test('all else is as with the built-in functions', () => {
  assert.equal(parseExact('{"n":[1,2.5]}'), { n: [1, 2.5] });
  assert.is(JSON.stringify(parseExact('[1234567890123456789]')), '[1234567890123456800]');
  assert.is(stringifyExact({ time: new Date(0), none: undefined }), '{"time":"1970-01-01T00:00:00.000Z"}');
  assert.is(stringifyExact(undefined), undefined);
  for (const text of ['01', '1.', '{1.0:1}', '"1.0']) assert.throws(() => parseExact(text));
});

test.run();
