import { readdirSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type CommandContext, inCommandLineTerms } from '../../src/cli/command-line.ts';
import { forEachName } from '../../src/cli/remote.ts';
import { TidemarkError } from '../../src/engine/common/errors.ts';

const SOURCES = fileURLToPath(new URL('../../../src/', import.meta.url));
const CALL = /\b(?:(?:cluster|admin|faults)\.[\w.]+|status)\(/;
/** Only a call of the API causes these errors, or only one can help. */
const FOR_THE_API = /faults\.reconnect\(\)|cluster\.queue\(/;

test('no message that can reach the command line advises a call of the API there', () => {
  const messages = readdirSync(SOURCES, { recursive: true, encoding: 'utf8' })
    .filter((path) => /^(engine|rpc|transactions|groups|queue|kafka|cluster)\b.*\.ts$/.test(path))
    .flatMap((path) => readFileSync(`${SOURCES}${path}`, 'utf8').split('\n'))
    .filter((line) => !/^\s*(\/\/|\/?\*)/.test(line))
    // A message is a string that ends with a full stop. Its placeholders get a value.
    .flatMap((line) => /(['"`]).* .*\.\1/.exec(line.replaceAll(/\$\{[^{}]*\}/g, '1'))?.[0] ?? [])
    .filter((message) => CALL.test(message));
  assert.ok(messages.length > 10);
  const advised = messages.map(inCommandLineTerms).filter((message) => CALL.test(message));
  assert.equal(
    advised.filter((message) => !FOR_THE_API.test(message)),
    [],
  );
});

test('a call becomes the command with the same arguments', () => {
  for (const [call, command] of [
    ['call cluster.startBroker(3).', 'run `tidemark brokers start 3`.'],
    ['cluster.removeBroker(2, { reassign: true })', '`tidemark brokers remove 2`'],
    ["cluster.admin.createTopic('orders')", '`tidemark topics create orders`'],
    ['Restart one, or call faults.reconnect() if isolated, and try again', 'Restart one, and try again'],
    ['Set listen.users.', 'Set --users.'],
  ])
    assert.is(inCommandLineTerms(call), command);
});

test('a queue that was deleted meanwhile is skipped in a listing, and is otherwise a wrong argument', async () => {
  const fail = () => Promise.reject(new TidemarkError('QUEUE_NOT_FOUND', 'It was deleted.'));
  const outcomes = [true, false].map((isListed) =>
    forEachName(['q'], fail, {} as CommandContext, isListed).catch(({ exitCode }) => exitCode),
  );
  assert.equal(await Promise.all(outcomes), [[], 2]);
});

test.run();
