import { createHmac } from 'node:crypto';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import { Users } from '../../../src/kafka/main/users.ts';
import { credentialOf, scramMechanisms } from '../../../src/kafka/security/scram.ts';

test('a client that learns the secret of a cluster cannot log in as a user that does not exist', () => {
  const secret = 'of the cluster';
  const coordinator = { secret, image: { userNames: () => [], user: () => [] } };
  const users = new Users(coordinator as unknown as Coordinator);
  for (const mechanism of scramMechanisms) {
    const decoy = users.credentialOf({ user: 'root', mechanism });
    assert.equal(users.credentialOf({ user: 'root', mechanism }), decoy);
    // A client logs in with a salted password. This is all that it could derive from the secret.
    const salted = createHmac('sha512', secret).update(`keys ${mechanism} root`).digest();
    const known = credentialOf(mechanism, salted, Buffer.from(decoy.salt, 'base64'), decoy.iterations);
    assert.is.not(decoy.storedKey, known.storedKey);
  }
});

test.run();
