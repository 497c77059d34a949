// The servers that other tests rely on keep their data through a restart, check logins, and leave nothing behind.
// only in interop: it needs Redis and PostgreSQL
// time limit: 180 s
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { until } from '../threads/fixtures.ts';
import { startPostgres, startRedis, testWith } from './servers.ts';

function redis(url: string, ...command: string[]): string {
  // redis-cli would take the empty user name literally.
  const login = ['--no-auth-warning', '-u', url.replace('//:', '//default:')];
  return execFileSync('redis-cli', [...login, ...command], { encoding: 'utf8', stdio: 'pipe' }).trim();
}

function sql(url: string, statement: string): string {
  return execFileSync('psql', ['-XAtwc', statement, url], { encoding: 'utf8', stdio: 'pipe' }).trim();
}

testWith('Redis')('a durable Redis checks the password, and keeps its data through a restart', async () => {
  const { url, restart, stop } = await startRedis({ password: 'secret', durable: true });
  assert.match(redis(url.replace(':secret@', ''), 'set', 'k', 'v'), 'NOAUTH');
  redis(url, 'set', 'k', 'v');
  const before = redis(url, 'info', 'server').match(/run_id:\w+/)?.[0];
  await restart();
  assert.is.not(redis(url, 'info', 'server').match(/run_id:\w+/)?.[0], before);
  assert.is(redis(url, 'get', 'k'), 'v');
  const [, directory] = redis(url, 'config', 'get', 'dir').split('\n');
  await stop();
  assert.throws(() => redis(url, 'ping'));
  assert.not.ok(existsSync(directory));
});

testWith('PostgreSQL')('PostgreSQL checks the password, and keeps its data through a restart', async () => {
  const { url, restart, stop } = await startPostgres({ password: 'secret', durable: true });
  assert.throws(() => sql(url.replace('secret', 'wrong'), 'select 1'), /password authentication failed/);
  sql(url, 'create table kept as select 7 as n; create unlogged table lost as select 7 as n');
  await restart();
  assert.is(sql(url, 'select n from kept'), '7');
  // PostgreSQL empties unlogged tables after a crash, and only then.
  assert.is(sql(url, 'select n from lost'), '');
  await stop();
  assert.throws(() => sql(url, 'select 1'));
});

testWith('PostgreSQL')('a server ends and its data is removed when SIGKILL ends its test', async () => {
  const program = `const { startPostgres } = await import('${import.meta.resolve('./servers.js')}');
    console.log((await startPostgres()).url);
    process.stdin.resume();`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', program]);
  const url = String(await once(child.stdout, 'data')).trim();
  const directory = sql(url, 'show data_directory');
  assert.ok(existsSync(directory));
  child.kill('SIGKILL');
  await until('the data is removed', () => !existsSync(directory));
  assert.is.not(spawnSync('psql', ['-Xwc', 'select 1', url]).status, 0);
});

test.run();
