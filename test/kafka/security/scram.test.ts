import { randomBytes } from 'node:crypto';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  credentialOf,
  readClientFirst,
  ScramClient,
  ScramServer,
  saltPassword,
  verifyPassword,
  verifyProof,
} from '../../../src/kafka/security/scram.ts';

test('both sides say what the example of RFC 7677 says', async () => {
  const salt = Buffer.from('W22ZaJ0SNY7soEsUEjb6gQ==', 'base64');
  const salted = await saltPassword('SCRAM-SHA-256', 'pencil', salt, 4_096);
  const credential = credentialOf('SCRAM-SHA-256', salted, salt, 4_096);
  const client = new ScramClient('SCRAM-SHA-256', 'user', 'pencil', 'rOprNGfwEbeRWgbNEkqO');
  assert.is(client.first, 'n,,n=user,r=rOprNGfwEbeRWgbNEkqO');
  const server = new ScramServer(
    'SCRAM-SHA-256',
    readClientFirst(client.first),
    credential,
    '%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0',
  );
  const nonce = 'rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0';
  assert.is(server.first, `r=${nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096`);
  const final = await client.prove(server.first);
  assert.is(final, `c=biws,r=${nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=`);
  const proof = verifyProof(credential, server.readProof(final)) as string;
  assert.is(proof, 'v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=');
  assert.is(client.verifyServer(proof), true);
  assert.is(client.verifyServer('v=AAAA'), false);
});

test('a client does not prove its password to a server that asks for few iterations', async () => {
  const client = new ScramClient('SCRAM-SHA-256', 'user', 'pencil', 'abc');
  const outcome = await client.prove('r=abcdef,s=AAAA,i=1').then(
    () => 'proved',
    () => 'rejected',
  );
  assert.is(outcome, 'rejected');
});

test('many checks of passwords leave the threads of the process to others', async () => {
  const salt = Buffer.from('salt');
  const salted = await saltPassword('SCRAM-SHA-256', 'right', salt, 4_096);
  const credential = credentialOf('SCRAM-SHA-256', salted, salt, 4_096);
  let checked = 0;
  const checks = Array.from({ length: 200 }, async (_, n) => {
    const isRight = await verifyPassword(credential, n === 7 ? 'right' : 'wrong');
    checked++;
    return isRight;
  });
  await new Promise((resolve) => setImmediate(resolve));
  // It takes one of the same threads.
  await promisify(randomBytes)(1);
  assert.ok(checked < 100, `${checked} checks came first`);
  assert.equal((await Promise.all(checks)).indexOf(true), 7);
});

test('invented names do not delay the check of a password', async () => {
  const checks = Array.from({ length: 200 }, () => verifyPassword(undefined, 'guess'));
  const nextIteration = new Promise((resolve) => setImmediate(resolve));
  assert.equal(await Promise.race([Promise.all(checks), nextIteration]), Array(200).fill(false));
});

test.run();
