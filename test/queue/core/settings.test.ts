import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { DEFAULT_SETTINGS, mergeSettings, type SettingsInput } from '../../../src/queue/core/settings.ts';
import { rejection } from '../../engine/client/error-assertions.ts';

const RATE = { jobs: 5, perMs: 100 };

const merged = (...inputs: SettingsInput[]) =>
  inputs.reduce<typeof DEFAULT_SETTINGS>(
    (settings, input) => mergeSettings(settings, input).settings,
    DEFAULT_SETTINGS,
  );

test('a setting that is left out stays as it is', () => {
  const settings = merged(
    { orderBy: 'key', limit: { running: 3, perKey: { running: 1 } }, keep: { completed: { count: 7 } } },
    { limit: { perKey: { rate: RATE } }, keep: { completed: { ageMs: 9 } } },
    {},
  );
  assert.equal(settings, {
    orderBy: 'key',
    limit: { running: 3, rate: null, perKey: { running: 1, rate: RATE } },
    keep: { ...DEFAULT_SETTINGS.keep, completed: { count: 7, ageMs: 9 } },
    deadLetter: null,
  });
});

test('null removes a limit, or all limits below it', () => {
  const limit = { running: 3, rate: RATE, perKey: { running: 1, rate: null } };
  assert.equal(merged({ limit }, { limit: { rate: null } }).limit, { ...limit, rate: null });
  assert.equal(merged({ limit }, { limit: { perKey: null } }).limit, { ...limit, perKey: null });
  assert.equal(merged({ limit }, { limit: null }).limit, DEFAULT_SETTINGS.limit);
  assert.equal(merged({ keep: { completed: null } }).keep.completed, { count: null, ageMs: null });
});

test('an empty perKey is kept, because it makes keys take turns', () => {
  assert.equal(merged({ limit: { perKey: {} } }).limit.perKey, { running: null, rate: null });
});

test('only a setting that had been given another value counts as changed', () => {
  const before = merged({ limit: { running: 3, rate: RATE } });
  const { changes } = mergeSettings(before, { orderBy: 'key', limit: { running: 4, rate: RATE } });
  assert.equal(changes, [{ name: 'limit.running', before: 3, after: 4 }]);
});

test('null counts as a change of each limit that it removes', () => {
  const perKey = { running: 1, rate: null };
  const changesOf = (before: SettingsInput) => mergeSettings(merged(before), { limit: null }).changes;
  assert.equal(changesOf({ limit: { running: 3, perKey } }), [
    { name: 'limit.running', before: 3, after: null },
    { name: 'limit.perKey', before: perKey, after: null },
  ]);
  assert.equal(changesOf({}), []);
});

test('a default of keep counts as changed if it is lowered for a state that has jobs', () => {
  const keep = { completed: { count: 20_000, ageMs: 9 }, failed: { count: 0 }, cancelled: { count: 0 } };
  const { changes } = mergeSettings(DEFAULT_SETTINGS, { keep }, (state) => state !== 'cancelled');
  assert.equal(
    changes.map(({ name }) => name),
    ['keep.completed.ageMs', 'keep.failed.count'],
  );
});

test('invalid settings are rejected', () => {
  const inputs = [
    { orderBy: 'priority' },
    { orderBy: null },
    { limits: {} },
    { limit: 5 },
    { limit: { running: 0 } },
    { limit: { running: 1.5 } },
    { limit: { rate: { jobs: 1 } } },
    { limit: { rate: { max: 1, duration: 1 } } },
    { limit: { perKey: { perKey: {} } } },
    { keep: { completed: { count: -1 } } },
    { keep: { waiting: {} } },
  ];
  for (const input of inputs)
    assert.throws(() => merged(input as never), rejection('INVALID_ARGUMENT'), JSON.stringify(input));
  assert.throws(() => merged({ deadLetter: 'a b' }), rejection('INVALID_TOPIC_EXCEPTION'));
});

test.run();
