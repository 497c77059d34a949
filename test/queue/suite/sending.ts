import * as assert from 'uvu/assert';
import { z } from 'zod';
import { JobExistsError, json, type TidemarkError, text } from '../../../src/index.ts';
import type { JobHandler } from '../../../src/queue/client/queue.ts';
import { MAX_JOB_VALUE_BYTES } from '../../../src/queue/limits.ts';
import { assertRejected, outcomeOf } from '../../engine/client/error-assertions.ts';
import {
  circular,
  countsOf,
  eventsOf,
  fieldsOf,
  HeldJobs,
  HOUR,
  ignore,
  NO_BACKOFF,
  named,
  numbers,
  quiesce,
  untilState,
} from '../api-fixtures.ts';
import { assertDelay, epochMs, nowMs, sleep, until } from '../time.ts';
import { everywhere, type Features, refused } from './trial.ts';

/** BullMQ refuses some of these, and others are the names of its keys in Redis, or look like escaped ids. */
const ODD_IDS = [
  '42',
  '0',
  '-1',
  '007',
  '1e3',
  '0:a',
  'a:b',
  'a:b:c',
  'repeat:a:1',
  'wait',
  'meta',
  'events',
  'id',
  '~x',
  '~42',
  '%',
  'ü 😀',
  ' ',
  'a\0b',
  'undefined',
  '__proto__',
];

export const sending: Features = {
  'Values, serializers, `schema`': {
    async 'a value that cannot be serialised or is too large is rejected, together with its batch'({ open }) {
      const queue = await open<unknown>();
      const neighbour = queue.send('good');
      for (const value of [circular, 1n, undefined, () => 1, Symbol('s')])
        await assertRejected(queue.send(value), 'INVALID_RECORD');
      // A queue has no producer, so the hint names its own option.
      await assertRejected(queue.send(Buffer.from('bytes')), 'INVALID_RECORD', /option value/);
      // The size is counted in bytes.
      await assertRejected(queue.send('é'.repeat(MAX_JOB_VALUE_BYTES / 2)), 'MESSAGE_TOO_LARGE');
      await assertRejected(queue.sendBatch([{ value: 1 }, { value: circular }]), 'INVALID_RECORD');
      await assertRejected(queue.schedule('s', { everyMs: HOUR }, circular), 'INVALID_RECORD');
      await neighbour;
      assert.equal([await countsOf(queue), await queue.schedules()], [{ waiting: 1 }, []]);
    },

    async 'a field that JSON would empty is rejected with its path, unlike one that is empty'({ open }) {
      const queue = await open<unknown>();
      const encodable = Object.assign(new Set([1]), { toJSON: () => [1] });
      const id = await queue.send([{}, '{}', new (class {})(), { a: undefined }, new Date(0), encodable]);
      for (const tags of [new Map([[1, 2]]), new Set(), new Error('e'), Promise.resolve(), /a/]) {
        const value = { items: [{}, null, { tags }] };
        await assertRejected(queue.send(value), 'INVALID_RECORD', / value\.items\[2\]\.tags /);
        await assertRejected(queue.signal(id, 'go', { tags }), 'INVALID_RECORD', / body\.tags /);
      }
    },

    async 'a field that JSON empties in what a handler stores causes one warning'({ open }) {
      const data = { tags: new Set([1]) };
      const handlers: [string, JobHandler<string, unknown>][] = [
        ['result.tags', () => data],
        ['result.tags', (job) => job.step('a', () => data)],
        ['result[0]', (job) => [job.step('not awaited', () => 1)]],
        ['progress.tags', (job) => job.progress(data)],
      ];
      for (const [path, handler] of handlers) {
        const [queue, warnings] = [await open(), [] as unknown[]];
        queue
          .process(handler)
          .on('warning', ({ code, message }) => warnings.push(code, message.includes(path)));
        for (const value of ['a', 'b']) await queue.result(await queue.send(value));
        assert.equal(warnings, ['INVALID_RECORD', true], `${handler}`);
      }
    },

    async 'a value that the worker cannot decode fails its job at once, and does not hide others from a list'({
      open,
    }) {
      const queue = await open();
      await (await open({ value: text }, queue.name)).send('not JSON', { id: 'bad' });
      await queue.send('good', { id: 'good' });
      queue.processBatch((jobs) => jobs.map(({ value }) => value), { size: 100 });
      assert.is(await queue.result('good'), 'good');
      await untilState(queue, 'bad', 'failed');
      assert.equal(await fieldsOf(queue, 'bad', 'state', 'errors'), ['failed', ['INVALID_RECORD']]);
      assert.equal((await queue.list()).map(({ value }) => value).sort(), ['good', undefined]);
    },

    async 'a value that the schema refuses is rejected with its issues, and the output of another is stored'({
      open,
    }) {
      const mail = z.object({ to: z.string(), copies: z.number().default(1) });
      for (const schema of [mail, mail.refine(async () => true)]) {
        const queue = await open<unknown>({ schema });
        const { cause } = await assertRejected(queue.send({ to: 7 }), 'INVALID_RECORD', /to: /);
        assert.equal((cause as z.core.$ZodIssue[])[0].path, ['to']);
        await assertRejected(queue.sendBatch([{ value: { to: 'ada' } }, { value: {} }]), 'INVALID_RECORD');
        await assertRejected(queue.schedule('s', { everyMs: HOUR }, {}), 'INVALID_RECORD');
        await queue.send({ to: 'grace' });
        assert.equal(
          (await queue.list()).map(({ value }) => value),
          [{ to: 'grace', copies: 1 }],
        );
      }
    },

    async 'values of each type and serializer reach the handler, get() and schedules() unchanged'({ open }) {
      const cases = [
        [
          json,
          [
            null,
            0,
            false,
            '',
            'null',
            [],
            {},
            [null],
            { a: { b: [1.5, 1e21] } },
            'a\0b',
            '\ud800',
            { '\\u0000': 'ü😀' },
          ],
        ],
        [text, [null, '', 'null', '{"a": 1}', 'a\0b', 'ü😀']],
        [
          { encode: (bytes: unknown) => bytes, decode: (bytes: unknown) => Buffer.from(bytes as Buffer) },
          [null, Buffer.alloc(0), Buffer.from([0, 255, 128]), Buffer.from('{}')],
        ],
      ] as [typeof json, unknown[]][];
      for (const [serializer, values] of cases) {
        const queue = await open<unknown>({ value: serializer });
        const ids = await queue.sendBatch(values.map((value) => ({ value })));
        const held = new HeldJobs<unknown>();
        held.release();
        queue.process(held.handler);
        await queue.idle();
        const stored = await Promise.all(ids.map(async (id) => (await queue.get(id))?.value));
        for (const [n, value] of values.entries())
          await queue.schedule(`s${10 + n}`, { cron: '0 0 1 1 *' }, value);
        const scheduled = (await queue.schedules()).map(({ value }) => value);
        assert.equal([held.values, stored, scheduled], [values, values, values]);
      }
    },

    async 'the fields of an object keep their order, and a key may contain a NUL character'({
      open,
      differs,
    }) {
      const queue = await open<object>();
      const [value] = await fieldsOf(queue, await queue.send({ long: 1, a: 2 }), 'value');
      assert.equal(Object.keys(value as object), differs(['long', 'a'], ['long', 'a'], ['a', 'long']));
      const outcome = await queue.send({}, { id: 'sent', key: 'a\0b' }).catch(({ code }) => code);
      assert.is(outcome, differs('sent', 'sent', 'INVALID_ARGUMENT'));
    },
  },

  '`id`, `uniqueForMs`': {
    async 'an id is taken while its job is unfinished, and for uniqueForMs longer even if the job is not kept'({
      open,
    }) {
      const queue = await open({ keep: { completed: { count: 0 } } });
      const held = new HeldJobs();
      await queue.sendBatch([
        { id: 'a', value: 'first' },
        { id: 'a', value: 'while waiting' },
      ]);
      queue.process(held.handler);
      await held.started(1);
      await queue.send('while running', { id: 'a' });
      held.release();
      await queue.idle();
      await queue.send('for an hour', { id: 'a', uniqueForMs: HOUR });
      await queue.send('for a moment', { id: 'b', uniqueForMs: 20 });
      await queue.idle();
      await sleep(30);
      await queue.sendBatch([
        { id: 'a', value: 'too early' },
        { id: 'b', value: 'free again' },
      ]);
      await queue.idle();
      assert.equal(held.values, ['first', 'for an hour', 'for a moment', 'free again']);
      assert.is(await queue.get('a'), undefined);
    },

    async "a send that adds nothing resolves to its own id, and never to another job's"({ open }) {
      const queue = await open();
      await queue.send('first', { id: 'a' });
      const [ids, alone] = await Promise.all([
        queue.sendBatch([{ value: 'x' }, ...named('a', 'b', 'b'), { value: 'y' }]),
        (await open({}, queue.name)).send('again', { id: 'a' }),
      ]);
      assert.equal([ids.slice(1, 4), alone], [['a', 'b', 'b'], 'a']);
      const values = await Promise.all(ids.map(async (id) => (await queue.get(id))?.value));
      assert.equal(values, ['x', 'first', 'b', 'b', 'y']);
    },

    async 'remove() frees an id that only uniqueForMs still holds'({ open }) {
      const queue = await open({ keep: { completed: { count: 0 } }, uniqueForMs: HOUR });
      await queue.send('first', { id: 'a' });
      queue.process(ignore);
      await queue.idle();
      await queue.pause();
      assert.equal(
        [await queue.get('a'), await queue.remove('a'), await queue.remove('a')],
        [undefined, true, false],
      );
      await queue.send('second', { id: 'a' });
      assert.equal(await fieldsOf(queue, 'a', 'value'), ['second']);
    },

    async 'a default uniqueForMs reserves no generated id, and stats() counts the ids that it does reserve'({
      open,
      differs,
    }) {
      const queue = await open({ keep: { completed: { count: 0 } }, uniqueForMs: HOUR });
      const [generated] = await queue.sendBatch([{ value: 'generated' }, ...named('a', 'b')]);
      queue.process(ignore);
      await queue.idle();
      assert.is((await queue.stats()).reservedIds, differs(2, undefined));
      assert.equal([await queue.remove(generated), await queue.remove('a')], [false, true]);
      assert.is((await queue.stats()).reservedIds, differs(1, undefined));
    },

    async 'uniqueForMs holds the id of a cancelled job too'({ open, differs }) {
      const queue = await open({ uniqueForMs: HOUR });
      await queue.cancel(await queue.send('first', { id: 'a' }));
      await queue.send('second', { id: 'a' });
      assert.equal(await fieldsOf(queue, 'a', 'value'), [differs('first', 'second')]);
    },

    async 'any string is an id, in calls, handlers and events'({ open }) {
      const queue = await open();
      const events = await eventsOf(queue);
      assert.equal(
        await Promise.all(ODD_IDS.map((id) => queue.get(id))),
        ODD_IDS.map(() => undefined),
      );
      await queue.sendBatch(named(...ODD_IDS, ...ODD_IDS));
      assert.equal(
        (await queue.list()).map(({ id }) => id),
        ODD_IDS,
      );
      queue.process(({ id }) => ODD_IDS.indexOf(id));
      assert.equal(await Promise.all(ODD_IDS.map((id) => queue.result(id))), [...ODD_IDS.keys()]);
      await until('the events have arrived', () => events.length >= ODD_IDS.length);
      assert.equal(events.toSorted(), ODD_IDS.map((id) => `completed ${id}`).sort());
      assert.equal([await queue.get('1'), await queue.remove({})], [undefined, ODD_IDS.length]);
    },

    async 'the id of a finished job is free, unless uniqueForMs holds it'({ open }) {
      const queue = await open({ attempts: 1 });
      queue.process(({ value }) => (value === 'fails' ? Promise.reject(new Error()) : value));
      await queue.sendBatch([
        ...named('completes', 'fails'),
        { id: 'unique', value: 'first', uniqueForMs: HOUR },
      ]);
      await queue.idle();
      const ids = await queue.sendBatch(
        ['completes', 'fails', 'unique'].map((id) => ({ id, value: 'again' })),
      );
      assert.equal(await Promise.all(ids.map((id) => queue.result(id))), ['again', 'again', 'first']);
      assert.equal(await fieldsOf(queue, 'fails', 'attempts', 'errors'), [1, []]);
    },

    async 'uniqueForMs counts from the end of a job that is not kept'({ open, differs }) {
      const queue = await open({ keep: { completed: { count: 0 } } });
      await queue.send('first', { id: 'a', uniqueForMs: 300 });
      await sleep(400);
      const worker = queue.process(ignore);
      await until('the job has gone', async () => (await queue.get('a')) === undefined);
      await Promise.all([worker.close(), queue.send('second', { id: 'a' })]);
      assert.equal(await countsOf(queue), differs<object>({}, { waiting: 1 }));
    },
  },

  '`priority`, `delayMs`, order of calls': {
    async 'a higher priority runs first, and equal ones in the order of sending'({ open }) {
      const queue = await open<number>();
      await queue.sendBatch([-1e6, 0, 1e6, -0, 1, 1e6, -1].map((priority, value) => ({ value, priority })));
      const order: number[] = [];
      queue.process(({ value }) => void order.push(value));
      await queue.idle();
      assert.equal(order, [2, 5, 4, 1, 3, 6, 0]);
    },

    async 'a near delay ends on time after a far one, and never early'({ open }) {
      const queue = await open();
      queue.process(() => nowMs());
      await queue.send('far', { delayMs: 2 ** 32 });
      const sentMs = nowMs();
      const startedMs = (await queue.result(await queue.send('near', { delayMs: 50 }))) as number;
      assertDelay(startedMs - sentMs, 50);
      assert.equal(await countsOf(queue), { delayed: 1, completed: 1 });
    },

    async 'idle() and result() include a job whose send has not resolved yet'({ open }) {
      const queue = await open();
      queue.process(({ value }) => value);
      await queue.ready();
      // Each of these changes takes a round trip, and the send waits for them.
      const delay = () => Promise.all(Array.from({ length: 20 }, () => queue.resume()));
      const [, , result] = await Promise.all([delay(), queue.send('a', { id: 'a' }), queue.result('a')]);
      const [, , counts] = await Promise.all([
        delay(),
        queue.send('b'),
        queue.idle().then(() => countsOf(queue)),
      ]);
      assert.equal([result, counts], ['a', { completed: 2 }]);
    },

    'jobs are delayed, postponed, promoted and rescheduled': everywhere({}, async (queue, other) => {
      await queue.sendBatch(named('a', 'b', 'c').map((job) => ({ ...job, delayMs: HOUR })));
      assert.is(await other.promote('a'), true);
      await other.reschedule('b', { delayMs: 0, priority: 1 });
      const order: string[] = [];
      queue.process((job) => (order.push(job.id) === 2 ? job.postpone(HOUR) : undefined));
      await other.idle();
      assert.equal(await fieldsOf(other, 'a', 'state', 'attempts'), ['delayed', 0]);
      assert.is(await other.promote({ state: 'delayed' }), 2);
      await other.idle();
      assert.equal(order, ['b', 'a', 'c', 'a']);
    }),

    async 'a promise is rejected as a value, a signal or progress'({ open }) {
      const queue = await open<unknown>();
      const promise = Promise.resolve('a');
      await assertRejected(queue.send(promise), 'INVALID_RECORD');
      await assertRejected(queue.sendBatch([{ value: promise }]), 'INVALID_RECORD');
      await assertRejected(queue.schedule('s', { everyMs: HOUR }, promise), 'INVALID_RECORD');
      const id = await queue.send('a');
      await assertRejected(queue.signal(id, 'paid', promise), 'INVALID_RECORD');
      queue.process((job) => job.progress(promise));
      await until('it has an error', async () => (await queue.get(id))?.errors.length !== 0);
      assert.is((await queue.get(id))?.errors[0].code, 'INVALID_RECORD');
    },

    async 'each call rejects an id of 3 MB, and one that only send rejects is unknown'({ open }) {
      const queue = await open();
      const id = 'x'.repeat(3_000_000);
      const calls = [
        ...(['get', 'result', 'cancel', 'retry', 'remove', 'promote'] as const).map(
          (call) => () => queue[call](id),
        ),
        () => queue.send('a', { id }),
        () => queue.signal(id, 'paid'),
        () => queue.reschedule(id, { priority: 1 }),
        () => queue.list({ after: id }),
        () => queue.list({ key: id }),
        () => queue.remove({ name: id }),
      ];
      for (const call of calls) await assertRejected(call(), 'INVALID_ARGUMENT');
      assert.equal([await queue.get(''), await queue.get(id.slice(0, 20_000))], [undefined, undefined]);
    },

    async 'calls that are not awaited keep their order, and close() waits for them'({ open }) {
      const queue = await open<number>();
      const calls = [
        ...numbers(30).map(({ value }) => queue.send(value, value % 3 === 0 ? { id: `own ${value}` } : {})),
        queue.send(-1, { id: 'a' }),
        queue.remove('a'),
        queue.send(30, { id: 'a' }),
        queue.send(-2, { id: 'a' }),
        queue.send(-3, { key: 'k' }),
        queue.remove({ key: 'k' }),
        queue.sendBatch([{ value: 31, key: 'k' }]),
      ];
      await Promise.all([queue.close(), ...calls]);
      const other = await open<number>({}, queue.name);
      const order: number[] = [];
      other.process(({ value }) => void order.push(value));
      await other.idle();
      assert.equal(
        order,
        numbers(32).map(({ value }) => value),
      );
    },

    async 'a timestamp is rejected as a delay, and a fraction is accepted'({ open }) {
      const queue = await open({ attempts: 1 });
      const delayMs = Date.UTC(2025, 0);
      const id = await queue.send('a', { delayMs: HOUR + 0.5 });
      await queue.reschedule(id, { delayMs: 2 * HOUR + 0.5 });
      const before = await queue.list();
      for (const call of [
        () => queue.send('b', { delayMs }),
        () => queue.sendBatch([{ value: 'b' }, { value: 'c', delayMs }]),
        () => queue.reschedule(id, { delayMs }),
      ])
        await assertRejected(call(), 'INVALID_ARGUMENT', /Date\.now/);
      assert.equal(await queue.list(), before);
      const ids = await queue.sendBatch(named('postpones', 'sleeps'));
      queue.process((job) => (job.id === 'sleeps' ? job.sleep('long', delayMs) : job.postpone(delayMs)));
      await queue.idle();
      for (const each of ids)
        assert.equal(await fieldsOf(queue, each, 'state', 'errors'), ['failed', ['INVALID_ARGUMENT']]);
    },
  },

  '`expiresInMs`': {
    async 'a job that does not start within expiresInMs is cancelled, but one that has started is not'({
      open,
      differs,
    }) {
      const queue = await open({ expiresInMs: 500, ...NO_BACKOFF });
      const held = new HeldJobs();
      const worker = queue.process(held.handler);
      // In real time, a stall of the machine may let the job expire.
      await until('a job has started in time', async () => {
        await queue.promote(await queue.send('started', { id: 'started', delayMs: HOUR }));
        await until(
          'it has started or expired',
          async () => held.jobs.length > 0 || !(await queue.get('started')),
        );
        return held.jobs.length > 0;
      });
      worker.pause();
      held.settle('started', new Error('once more'));
      await untilState(queue, 'started', 'waiting');
      const expired = outcomeOf(queue.result(await queue.send('expires', { id: 'expires' })));
      await sleep(550);
      await untilState(queue, 'expires', differs('cancelled', 'waiting'));
      held.release();
      worker.resume();
      const { code, cause } = (await expired) as TidemarkError;
      assert.equal([code, (cause as TidemarkError).code], ['JOB_CANCELLED', 'JOB_EXPIRED']);
      await queue.idle();
      assert.equal(held.values, ['started', 'started']);
      assert.equal(await fieldsOf(queue, 'expires', 'errors'), [differs(['JOB_EXPIRED'], undefined)]);
    },

    async 'expiresInMs counts from when promote() or reschedule() has made a job due'({ open }) {
      const queue = await open({ expiresInMs: 20 });
      await queue.sendBatch(named('promoted', 'rescheduled').map((job) => ({ ...job, delayMs: HOUR })));
      const outcomes = ['promoted', 'rescheduled'].map((id) =>
        assertRejected(queue.result(id), 'JOB_CANCELLED'),
      );
      await quiesce(queue);
      await queue.promote('promoted');
      await queue.reschedule('rescheduled', { delayMs: 1 });
      await sleep(30);
      queue.process(ignore);
      await Promise.all(outcomes);
    },

    async 'expired jobs do not count for limit.rate'({ open }) {
      const queue = await open({ limit: { rate: { jobs: 2, perMs: HOUR } } });
      await queue.sendBatch(named('a', 'b', 'c').map((job) => ({ ...job, expiresInMs: 1 })));
      await queue.sendBatch(named('first', 'second', 'third'));
      await sleep(10);
      queue.process(ignore);
      await untilState(queue, 'second', 'completed');
      await quiesce(queue);
      assert.equal(await fieldsOf(queue, 'third', 'state'), ['waiting']);
    },
  },

  "`ifExists: 'reject'`": refused(/ifExists/, {
    "ifExists: 'reject' tells a new job from a duplicate, whoever has sent the first": everywhere(
      { keep: { completed: { count: 0 } } },
      async (queue, other) => {
        const options = { id: 'a', ifExists: 'reject', uniqueForMs: HOUR } as const;
        assert.is(await queue.send('first', options), 'a');
        await assertRejected(other.send('while waiting', options), 'JOB_EXISTS');
        const worker = queue.process(ignore);
        await queue.idle();
        await worker.close();
        await assertRejected(other.send('while reserved', options), 'JOB_EXISTS');
        await queue.remove('a');
        const racing = [queue, queue, other].map((each) =>
          each.send('again', options).catch(({ code }) => code),
        );
        assert.equal((await Promise.all(racing)).sort(), ['JOB_EXISTS', 'JOB_EXISTS', 'a']);
      },
    ),

    async 'a batch with rejected jobs stores the others, and its error says which is which'({ open }) {
      const queue = await open();
      await queue.send('first', { id: 'a', ifExists: 'reject' });
      const strict = named('a', 'b', 'b').map((job) => ({ ...job, ifExists: 'reject' as const }));
      // The large value makes the batch take several requests.
      const error = await outcomeOf(
        queue.sendBatch([{ value: 'x'.repeat(200_000) }, ...strict, ...named('a')]),
      );
      assert.instance(error, JobExistsError);
      const { code, ids, rejected } = error as JobExistsError;
      assert.equal([code, ids.slice(1), rejected], ['JOB_EXISTS', ['a', 'b', 'b', 'a'], [1, 3]]);
      assert.equal(
        (await queue.list()).map(({ id }) => id),
        ['a', ids[0], 'b'],
      );
    },
  }),

  '`signal` of `send`': {
    async 'a signal that aborts before its job is on its way keeps only that job out'({ open }) {
      const queue = await open();
      const controller = new AbortController();
      const { signal } = controller;
      const calls = [
        queue.send('a', { signal }),
        queue.send('stored', { id: 'stored' }),
        queue.sendBatch(named('b', 'c'), { signal }),
      ];
      controller.abort('too late');
      calls.push(queue.send('d', { signal }));
      const outcomes = await Promise.all(calls.map((call) => call.catch((reason) => reason)));
      assert.equal(outcomes, ['too late', 'stored', 'too late', 'too late']);
      await queue.send('in time', { signal: new AbortController().signal });
      assert.equal(
        (await queue.list()).map(({ value }) => value),
        ['stored', 'in time'],
      );
      await assertRejected(queue.send('e', { signal: 5 as never }), 'INVALID_ARGUMENT');
      await assertRejected(queue.sendBatch([{ value: 'f', signal } as never]), 'INVALID_ARGUMENT');
    },
  },

  "`ifExists: 'replace'`": refused(/ifExists/, {
    async "a job can send its successor under its own id only with 'replace'"({ open }) {
      const queue = await open<number>();
      const values: number[] = [];
      await queue.send(1, { id: 'a', ifExists: 'replace' });
      queue.process(async ({ id, value }) => {
        values.push(value);
        await queue.send(value + 1, value === 1 ? { id, ifExists: 'replace' } : { id });
      });
      await queue.idle();
      assert.equal(values, [1, 2]);
    },

    async "ifExists: 'replace' replaces a job that has not started, and runs once more after one that has"({
      open,
    }) {
      const queue = await open(NO_BACKOFF);
      const held = new HeldJobs();
      queue.process(held.handler, { concurrency: 5 });
      const replace = (value: string, delayMs = 0) =>
        queue.send(value, { id: 'a', ifExists: 'replace', delayMs });
      await replace('debounced', HOUR);
      await replace('later', 2 * HOUR);
      const { value, times } = (await queue.get('a')) ?? {};
      assert.is(value, 'later');
      assert.ok((times?.due ?? 0) > epochMs() + 1.5 * HOUR);
      await replace('runs');
      await held.started(1);
      await replace('superseded');
      await replace('follows');
      const result = queue.result('a');
      held.settle('runs', new Error('once more'));
      await held.started(2);
      await quiesce(queue);
      assert.equal(held.values, ['runs', 'runs']);
      held.settle('runs', 'first result');
      await held.started(3);
      held.settle('follows', 'last result');
      assert.is(await result, 'last result');
      assert.equal(await countsOf(queue), { completed: 1 });
      assert.is(held.jobs.length, 3);
    },

    'a taken id adds no job, or replaces it, and calls keep their order': everywhere(
      {},
      async (queue, other) => {
        await Promise.all([
          queue.send('first', { id: 'a' }),
          queue.send('ignored', { id: 'a' }),
          queue.send('first', { id: 'b', name: 'n' }),
          queue.send('replaces', { id: 'b', name: 'n', ifExists: 'replace' }),
          queue.send('removed', { key: 'k' }),
          queue.remove({ key: 'k' }),
        ]);
        const valuesOf = async (filter: object) => (await other.list(filter)).map(({ value }) => value);
        assert.equal(
          [await valuesOf({}), await valuesOf({ name: 'n' })],
          [['first', 'replaces'], ['replaces']],
        );
      },
    ),
  }),

  '`transaction.sendJob()`': refused(/sendJob/, {
    'a job belongs to a transaction, with its options': everywhere({}, async (queue, other, { place }) => {
      const producer = place.client.producer({ value: json });
      for (const id of ['aborted', 'committed']) {
        const ended = producer.transaction(async (tx) => {
          await tx.sendJob(queue, id, { id, name: 'n', key: 'k', delayMs: HOUR, priority: 9, attempts: 2 });
          await tx.send(queue.name, { value: `${id} record` });
          if (id === 'aborted') throw id;
        });
        const outcome = await ended.catch((error) => (error === id ? id : Promise.reject(error)));
        assert.is(outcome, id === 'aborted' ? id : undefined);
      }
      const fields = await fieldsOf(other, 'committed', 'state', 'name', 'key', 'priority', 'maxAttempts');
      assert.equal(fields, ['delayed', 'n', 'k', 9, 2]);
      assert.equal(
        (await other.list()).map(({ value }) => value),
        ['committed', 'committed record'],
      );
    }),
  }),
};
