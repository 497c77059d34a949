// Encrypted connections, from the certificate to the message that says what is wrong with it.
// time limit: 120 s

import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createConnection } from 'node:net';
import { join } from 'node:path';
import { createServer } from 'node:tls';
import { Admin } from '@platformatic/kafka';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, connect } from '../../src/index.ts';
import { selfSigned } from '../../src/kafka/security/self-signed.ts';
import { collecting } from '../cluster/processes/process-fixtures.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { newKafka } from '../tools/kafkajs.ts';
import { until, withCluster } from './fixtures.ts';

const DAY_MS = 86_400_000;
const sasl = { username: 'alice', password: 'secret' } as const;
const options = { brokers: 1, listen: { port: 0, tls: true, users: { alice: sasl.password } } };

function certificate(name: string, fromDays = -1, untilDays = 100) {
  return selfSigned({
    names: [name, '127.0.0.1'],
    fromMs: Date.now() + fromDays * DAY_MS,
    untilMs: Date.now() + untilDays * DAY_MS,
    serial: crypto.getRandomValues(new Uint8Array(8)),
  });
}

/** The message with which a client of ours fails. */
async function failureOf(cluster: Cluster, security: object): Promise<string> {
  const connecting = connect({
    brokers: cluster.addresses.slice(0, 1),
    ...security,
  });
  const outcome = await connecting.catch((error: Error) => error);
  if (outcome instanceof Error) return outcome.message;
  await outcome.close();
  return 'none';
}

test('kafkajs, @platformatic/kafka and our own client trust the certificate that a cluster makes', () =>
  withCluster(options, async (cluster) => {
    const ca = cluster.certificate as string;
    const brokers = [...cluster.addresses];
    const client = await connect({ brokers, tls: { ca }, sasl });
    await client.producer().send('t', { value: 'a' });
    await client.close();

    const login = { ...sasl, mechanism: 'scram-sha-512' } as const;
    const kafka = newKafka(brokers, { ssl: { ca }, sasl: login });
    const admin = kafka.admin();
    await admin.connect();
    assert.equal(await admin.listTopics(), ['t']);
    await admin.disconnect();

    const other = new Admin({
      clientId: 'c',
      bootstrapBrokers: brokers,
      tls: { ca },
      sasl: { ...sasl, mechanism: 'SCRAM-SHA-256' },
    });
    assert.equal(await other.listTopics(), ['t']);
    await other.close();
  }));

test('a client that trusts the certificates of two clusters can use both', async () => {
  const [one, other] = [certificate('127.0.0.1'), certificate('127.0.0.1')];
  for (const tls of [one, other]) {
    await withCluster({ brokers: 1, listen: { port: 0, tls } }, async (cluster) => {
      assert.is(await failureOf(cluster, { tls: { ca: one.cert + other.cert } }), 'none');
    });
  }
});

for (const hasTls of [false, true])
  test(`a client ${hasTls ? 'with' : 'without'} TLS is told of the limit that may have rejected its connection`, () =>
    withCluster(
      { brokers: 1, listen: { port: 0, tls: hasTls }, config: { 'max.connections.per.ip': 1 } },
      async (cluster) => {
        const { hostname, port } = new URL(`tcp://${cluster.addresses[0]}`);
        const first = createConnection(Number(port), hostname);
        try {
          await once(first, 'connect');
          assert.match(await failureOf(cluster, { tls: hasTls }), 'max.connections.per.ip');
        } finally {
          first.destroy();
        }
      },
    ));

test('each mistake has its own message', async () => {
  await withCluster(options, async (cluster) => {
    const tls = { ca: cluster.certificate as string };
    assert.match(await failureOf(cluster, { sasl }), /may speak TLS/);
    assert.match(await failureOf(cluster, { tls: true, sasl }), /not trusted/);
    assert.match(await failureOf(cluster, { tls }), /user and a password/);
    assert.match(await failureOf(cluster, { tls, sasl: { ...sasl, password: 'x' } }), /password is wrong/);
  });
  await withCluster({ brokers: 1, listen: { port: 0 } }, async (cluster) => {
    assert.match(await failureOf(cluster, { tls: true }), /does not speak TLS/);
    assert.match(await failureOf(cluster, { sasl }), /asks for no login/);
  });
  const expired = certificate('localhost', -10, -1);
  await withCluster({ brokers: 1, listen: { port: 0, tls: expired } }, async (cluster) => {
    assert.match(await failureOf(cluster, { tls: { ca: expired.cert } }), /expired/);
  });
});

test('with clientCa, a client is known by its certificate, and does not get in without one', async () => {
  const server = certificate('localhost');
  const own = certificate('alice');
  const tls = { ...server, clientCa: own.cert };
  await withCluster({ brokers: 1, listen: { port: 0, tls } }, async (cluster) => {
    assert.is(await failureOf(cluster, { tls: { ca: server.cert, ...own } }), 'none');
    assert.match(await failureOf(cluster, { tls: { ca: server.cert } }), /certificate/);
  });
});

test('both sides say why the certificate of a client is rejected', async () => {
  const [server, expired] = [certificate('localhost'), certificate('alice', -10, -1)];
  const tls = { ...server, clientCa: expired.cert };
  const warnings: string[] = [];
  await withCluster(
    { brokers: 1, listen: { port: 0, tls }, logger: collecting(warnings) },
    async (cluster) => {
      const cases = [
        [expired, 'ACCESS_DENIED', /tls.cert\) expired/, /Its certificate has expired/],
        [{}, 'ACCESS_DENIED', /Set tls.cert/, /It has no certificate/],
        [certificate('bob'), 'BROKER_FAILED', /may not trust tls.cert/, /not signed by clientCa/],
      ] as const;
      for (const [own, code, message, warning] of cases) {
        const connecting = connect({ brokers: cluster.addresses, tls: { ca: server.cert, ...own } });
        const error = await connecting.catch((each) => each);
        assert.is(error.code, code);
        assert.match(error.message, message);
        await until(`the broker warns ${warning}`, () => warnings.some((each) => warning.test(each)));
      }
    },
  );
});

test('a client that has been served keeps retrying after a dropped connection, although its certificate has expired', async () => {
  const [server, expired] = [certificate('localhost'), certificate('alice', -10, -1)];
  await withCluster({ brokers: 1, listen: { port: 0, tls: server } }, async (cluster) => {
    const [address] = cluster.addresses;
    const client = await connect({ brokers: [address], tls: { ca: server.cert, ...expired } });
    await cluster.stopBroker(1);
    const dropping = createServer(server, (socket) =>
      socket
        .on('error', () => undefined)
        .resume()
        .end(),
    );
    try {
      await once(dropping.listen(Number(address.split(':')[1]), '127.0.0.1'), 'listening');
      const error = await client.admin.listTopics().catch((each) => each);
      assert.equal([error.code, /tls.cert\) expired/.test(error.message)], ['BROKER_FAILED', true]);
    } finally {
      await client.close();
      dropping.close();
    }
  });
});

test('connect rejects a key that does not fit its certificate', async () => {
  const tls = { cert: certificate('alice').cert, key: certificate('bob').key };
  const error = await connect({ brokers: ['127.0.0.1:1'], tls }).catch((each) => each);
  assert.equal([error.code, error.cause?.code], ['INVALID_ARGUMENT', 'ERR_OSSL_X509_KEY_VALUES_MISMATCH']);
});

test('a client whose certificate has an empty subject is User:, and not anonymous', async () => {
  const [clientCa, cert, key] = ['ca', 'client', 'client-key'].map((name) =>
    readFileSync(new URL(`../../../test/vectors/certificates/${name}.pem`, import.meta.url), 'utf8'),
  );
  const server = certificate('localhost');
  const listen = { port: 0, tls: { ...server, clientCa } };
  const config = { 'super.users': 'User:ANONYMOUS', 'allow.everyone.if.no.acl.found': false };
  await withCluster({ brokers: 1, listen, config }, async (cluster) => {
    const admin = newKafka(cluster.addresses, { ssl: { ca: server.cert, cert, key } }).admin();
    try {
      await admin.connect();
      assert.equal(await admin.listTopics(), []);
      const topic = { resourceType: 'topic', resourceName: 't', patternType: 'literal' } as const;
      await cluster.admin.createAcls([
        { ...topic, principal: 'User:*', host: '*', operation: 'read', permission: 'allow' },
      ]);
      assert.equal(await admin.listTopics(), ['t']);
    } finally {
      await admin.disconnect();
    }
  });
});

test('new files are used without a restart', () =>
  withDirectory(async (directory) => {
    const [cert, key] = [join(directory, 'cert.pem'), join(directory, 'key.pem')];
    const write = (): string => {
      const made = certificate('localhost');
      writeFileSync(cert, made.cert);
      writeFileSync(key, made.key);
      return made.cert;
    };
    write();
    await withCluster({ brokers: 1, listen: { port: 0, tls: { cert, key } } }, async (cluster) => {
      const ca = write();
      await until(
        'the new certificate is there',
        async () => (await failureOf(cluster, { tls: { ca } })) === 'none',
      );
      assert.is(cluster.certificate, readFileSync(cert, 'utf8'));
    });
  }));

test('the certificate that a cluster makes is kept with its data', () =>
  withDirectory(async (dataDir) => {
    const certificates: (string | undefined)[] = [];
    for (let run = 0; run < 2; run++) {
      const cluster = await Cluster.start({ dataDir, listen: { port: 0, tls: true } });
      certificates.push(cluster.certificate);
      await cluster.close();
    }
    assert.ok(certificates[0]);
    assert.is(certificates[0], certificates[1]);
  }));

test('a start warns if it replaces the certificate that the cluster has made', () =>
  withDirectory(async (dataDir) => {
    const counts: number[] = [];
    for (const advertise of ['localhost', 'other.example', 'other.example']) {
      const warnings: string[] = [];
      const listen = { port: 0, tls: true, advertise };
      const cluster = await Cluster.start({ dataDir, listen, logger: collecting(warnings) });
      await cluster.close();
      counts.push(warnings.filter((each) => each.includes('certificate.pem')).length);
    }
    assert.equal(counts, [0, 1, 0]);
  }));

test.run();
