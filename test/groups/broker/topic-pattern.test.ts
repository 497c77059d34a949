import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { matchTopics as matchWithClock } from '../../../src/groups/broker/topic-pattern.ts';
import { Dice } from '../../sim/dice.ts';
import { isQuick } from '../../tools/quick.ts';

const NAMES = ['orders', 'orders-v2', 'a.b', 'aXb', 'Orders'];

const matchTopics = (pattern: string, names: string[]) => matchWithClock(pattern, names, () => 0);

test('an expression matches whole names', () => {
  assert.equal(matchTopics('orders', NAMES), ['orders']);
  assert.equal(matchTopics('orders.*|a.b', NAMES), ['orders', 'orders-v2', 'a.b', 'aXb']);
});

test('flags, quotes and classes mean what they mean to RE2', () => {
  assert.equal(matchTopics('(?i)ORDERS', NAMES), ['orders', 'Orders']);
  assert.equal(matchTopics('\\Qa.b\\E', NAMES), ['a.b']);
  for (const pattern of ['[[:alpha:]]+', '\\pL+'])
    assert.equal(matchTopics(pattern, NAMES), ['orders', 'aXb', 'Orders'], pattern);
  assert.equal(matchTopics('a\\b.*', NAMES), ['a.b']);
});

test('an expression that is invalid in RE2 is rejected', () => {
  for (const pattern of ['(', 'a)|(b', '(?=a).*', '(?<!a)b', '(a)\\1'])
    assert.is(matchTopics(pattern, []), undefined, pattern);
});

/** A random expression for names of 'a', 'b' and '.'. */
function expression(dice: Dice, depth: number): string {
  const parts = Array.from({ length: dice.below(4) }, () => {
    if (dice.percent(10)) return dice.pick(['^', '$']);
    const part =
      depth > 0 && dice.percent(50)
        ? `${dice.pick(['(', '(?:', '(?<x>'])}${expression(dice, depth - 1)})`
        : dice.pick(['a', 'b', '.', '\\.', '[ab]', '[^a]', '\\w', '\\W', '\\x61', 'A']);
    return part + dice.pick(['', '', '*', '+', '?', '*?', '{2}', '{0}', '{1,}', '{0,2}', '{2,3}?']);
  });
  return parts.join('') + (dice.percent(25) ? `|${expression(dice, depth)}` : '');
}

test('an expression matches what it does in JavaScript', () => {
  const names = [''];
  for (const name of names) if (name.length < 5) names.push(...['a', 'b', '.'].map((next) => name + next));
  let matched = 0;
  for (let seed = 1; seed <= (isQuick ? 200 : 2_000); seed++) {
    const dice = new Dice(seed);
    const pattern = expression(dice, 2).replaceAll('?<x>', () => `?<x${dice.below(1e9)}>`);
    const flags = dice.percent(20) ? 'i' : '';
    const expected = new RegExp(`^(?:${pattern})$`, flags);
    const found = matchTopics(flags === '' ? pattern : `(?i)${pattern}`, names);
    assert.equal(
      found,
      names.filter((name) => expected.test(name)),
      pattern,
    );
    matched += found?.length ?? 0;
  }
  assert.ok(matched > (isQuick ? 1_000 : 10_000));
});

test('expressions that would backtrack for ever are matched, and those that expand too far are rejected', () => {
  const names = [`${'a'.repeat(249)}-1`];
  assert.equal(matchTopics('(a+)+', names), []);
  assert.equal(matchTopics('(a|a)*(a|aa)*b', names), []);
  assert.is(matchTopics('((a{0,99}){0,99}){0,99}', names), undefined);
  assert.is(matchTopics(`(?:${'|'.repeat(50_000)}){99999}`, names), undefined);
  assert.is(matchTopics(`(?:${'(?:)'.repeat(20_000)}){99999}`, names), undefined);
  assert.is(matchTopics(`(?:${'.'.repeat(980)}){1000}`, names), undefined);
});

test('the length of a pattern, the size of its program and the time to match are limited', () => {
  assert.equal(matchTopics('a'.repeat(1_000), NAMES), []);
  assert.is(matchTopics('a'.repeat(1_001), NAMES), undefined);
  assert.is(matchTopics('(.?){1000}x', NAMES), undefined);
  let nowMs = 0;
  const slowClock = () => (nowMs += 200);
  assert.is(matchWithClock('.*', NAMES, slowClock), undefined);
});

test.run();
