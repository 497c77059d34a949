import { type Logger, log } from '../engine/common/observers.ts';
import type { BrokerChange, RecoveryReport } from '../engine/common/status-types.ts';
import { restartMessage } from '../engine/coordinator/broker-handle.ts';
import type { Changes, IsrChange, LeaderChange } from './changes.ts';

/** How many partitions a log line names. The others are only counted. */
const MAX_NAMED_PARTITIONS = 10;

/** Logs the changes of brokers, leaders and ISRs. Partitions with the same kind of change share one line. */
export function logChanges(logger: Logger, { broker = [], leader = [], isr = [] }: Changes): void {
  for (const change of broker) logBroker(logger, change);
  const lost = leader.filter((change) => change.leader === -1);
  const moved = leader.filter((change) => change.leader !== -1);
  const shrunk = isr.filter((change) =>
    change.previous.some((id) => change.replicas.includes(id) && !change.isr.includes(id)),
  );
  const grown = isr.filter(
    (change) => !shrunk.includes(change) && change.isr.length > change.previous.length,
  );
  if (lost.length > 0)
    log(
      logger,
      'error',
      { ...fieldsOf('leader', lost), reason: lost[0].reason },
      `${countOf(lost)} no leader.`,
    );
  if (moved.length > 0) log(logger, 'info', fieldsOf('leader', moved), `${countOf(moved)} another leader.`);
  if (shrunk.length > 0)
    log(logger, 'warn', fieldsOf('isr', shrunk), `${countOf(shrunk)} fewer in-sync replicas.`);
  if (grown.length > 0)
    log(logger, 'info', fieldsOf('isr', grown), `${countOf(grown)} more in-sync replicas.`);
}

/** Logs a recovery report as a warning. An incomplete write is logged only as info, because it is normal in a crash. */
export function logRecovery(logger: Logger | undefined, report: RecoveryReport): void {
  const { file, bytes, fromOffset, toOffset, action, reason, savedTo, isOverlap } = report;
  const offsets = `offsets ${fromOffset} to ${toOffset - 1}`;
  const gaps = fromOffset < toOffset ? ` The gaps within ${offsets} were repaired.` : '';
  const outcome = {
    repaired: isOverlap ? '' : `${gaps} Check the disk, unless the power had failed.`,
    cut: ` ${bytes} bytes were cut, from offset ${fromOffset} on.`,
    lost: ` The records at ${offsets} are lost.`,
    reported: '',
  }[action];
  const message = `${file}: ${reason}${outcome}${savedTo === undefined || bytes === 0 ? '' : ` The bytes are kept in ${savedTo}.`}`;
  const fields = { event: 'damage', ...report };
  if (action === 'cut' && savedTo === undefined) log(logger, 'info', fields, message);
  else logWarning(logger, message, fields);
}

export function logWarning(logger: Logger | undefined, message: string, fields = { event: 'warning' }): void {
  if (logger === undefined) process.emitWarning(message);
  else log(logger, 'warn', fields, message);
}

function logBroker(logger: Logger, { broker, state, previous, reason }: BrokerChange): void {
  const fields = { event: 'broker', broker, state, previous };
  if (reason === restartMessage(broker)) log(logger, 'info', fields, reason);
  else if (state === 'failed' || state === 'fenced' || state === 'offline')
    log(logger, 'error', fields, reason ?? `Broker ${broker} is ${state}.`);
  else if (state === 'running') log(logger, 'info', fields, `Broker ${broker} is running.`);
  else if (state === 'closed') log(logger, 'info', fields, `Broker ${broker} was stopped.`);
}

/** Returns a count with its verb: '1 partition has', '12 partitions have'. */
export function countOf({ length }: readonly unknown[]): string {
  return length === 1 ? '1 partition has' : `${length} partitions have`;
}

function fieldsOf(event: string, changes: readonly (LeaderChange | IsrChange)[]) {
  const partitions = changes
    .slice(0, MAX_NAMED_PARTITIONS)
    .map(({ topic, partition }) => `${topic}-${partition}`);
  return { event, count: changes.length, partitions };
}
