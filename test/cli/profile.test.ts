// real threads
import { execFile } from 'node:child_process';
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { profileText, slowestFunctions } from '../../src/cli/profile.ts';
import { startServer } from './program-fixtures.ts';

test('the slowest functions are those with most samples, and waiting does not count', () => {
  const node = (id: number, functionName: string, url = '') => ({
    id,
    callFrame: { functionName, url, lineNumber: 6 },
  });
  const nodes = [
    node(1, '(idle)'),
    node(2, 'append', 'file:///x/log.js'),
    node(3, 'sleepSync', 'file:///x/bell.js'),
    // The same function, called by another one.
    node(4, 'append', 'file:///x/log.js'),
    node(5, ''),
  ];
  assert.equal(slowestFunctions({ nodes, samples: [1, 1, 2, 3, 5, 4, 2, 1] }), [
    { name: 'append log.js:7', percent: 75 },
    { name: '(anonymous)', percent: 25 },
  ]);
});

test('with --cpu-prof each broker writes a profile, also one that is started again', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-profile-'));
  const program = `
    import { Cluster } from 'tidemark';
    const cluster = await Cluster.start({ durability: 'memory', brokers: 2 });
    await cluster.stopBroker(2);
    await cluster.startBroker(2);
    await cluster.close();`;
  const flags = ['--cpu-prof', '--cpu-prof-dir', directory, '--input-type=module', '-e', program];
  try {
    await promisify(execFile)(process.execPath, flags, { timeout: 30_000 });
    const brokers = readdirSync(directory).flatMap((file) => /^broker-\d/.exec(file) ?? []);
    assert.equal(brokers.sort(), ['broker-1', 'broker-2', 'broker-2']);
    assert.match(profileText(directory), /^broker-1\..*\n +\d+\.\d % {2}\S/m);
  } finally {
    rmSync(directory, { recursive: true });
  }
});

test('tidemark start writes the profiles of its brokers when it ends', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-profile-'));
  try {
    const { child, ended } = await startServer('--brokers', '2', '--profile', join(directory, 'new'));
    child.kill('SIGINT');
    const { exitCode, err } = await ended;
    assert.is(exitCode, 0);
    assert.match(err, /functions\.txt/);
    const files = readdirSync(join(directory, 'new')).map((file) => file.split('.')[0]);
    for (const name of ['broker-1', 'broker-2', 'main', 'functions']) assert.ok(files.includes(name), name);
  } finally {
    rmSync(directory, { recursive: true });
  }
});

test.run();
