import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { leaderlessReason } from '../../../src/engine/coordinator/cluster-start.ts';
import type { OpenedReplica } from '../../../src/engine/shared/control-messages.ts';
import { TestCluster } from '../core/metadata/fixtures.ts';

const PATH = '/data/broker-2/t-0';

/** Why a partition with brokers 1 and 2 in its ISR has no leader, when broker 2 has found this of its log. */
function reasonOf(found: Partial<OpenedReplica> | undefined): string {
  const metadata = new TestCluster(2);
  metadata.run({ type: 'create-topic', name: 't', replicationFactor: 2 });
  const info = metadata.partition();
  const valid = {
    id: info.id,
    state: 'online',
    leo: 0,
    lastEpoch: 0,
    logStart: 0,
    hwm: 0,
    events: [],
  } as const;
  const findings = new Map(
    found === undefined ? [] : [[2, new Map([[info.id, { ...valid, ...found }]])] as const],
  );
  return leaderlessReason(info, findings);
}

test('the reason names each broker of the ISR, with its error or that it is not running', () => {
  for (const error of [`open ${PATH}: EACCES, permission is missing`, `${PATH} is missing.`]) {
    const reason = reasonOf({ state: 'offline', error });
    const message = error.replace(/\.$/, '');
    assert.match(reason, / broker 1: it is not running\. broker 2: /);
    assert.ok(reason.endsWith(` broker 2: ${message}. Fix this, and start again.`), reason);
  }
});

test('a broker that opened its log in another directory is not reported as not running', () => {
  assert.match(reasonOf({}), /broker 2: it came back with another directory/);
});

test.run();
