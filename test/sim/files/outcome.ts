// Decides whether what a restart has shown is acceptable for its fault.
import { OFFSETS_TOPIC, TRANSACTIONS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import { METADATA_TOPIC } from '../../../src/engine/core/metadata/topic-name.ts';
import { LOG_SUFFIX, parentOf } from '../../../src/engine/log/files/file-names.ts';
import type { Case } from './cases.ts';
import { batchesOf } from './faults.ts';
import type { Finding, Observations } from './restart.ts';

const COMPACTED_TOPICS = ['compacted', OFFSETS_TOPIC, TRANSACTIONS_TOPIC];
const BASE_OFFSET_BYTES = 8;

export interface Outcome {
  /** 'intact', 'loud', the name of an exemption, or what has gone wrong. */
  readonly name: string;
  /** Describes the failure, if the outcome is one. */
  readonly failure?: string;
}

interface Exemption {
  readonly name: string;
  appliesTo(testCase: Case): boolean;
  allows(finding: Finding, testCase: Case): boolean;
}

/** What the storage design does not promise. Its other limits take a reboot, a repair or a second fault. */
const LIMITS: readonly Exemption[] = [
  {
    name: "limit: a sole voter's files have no copy",
    appliesTo: ({ base, topic, fileKind, disk }) =>
      base.brokers === 1 && disk === 1 && (topic === METADATA_TOPIC || fileKind === 'disk'),
    allows: ({ kind, code }) => kind === 'start rejected' && code === 'DATA_DIRECTORY_INVALID',
  },
  {
    name: 'limit: a tail above `end` that vanishes from every copy leaves no trace',
    appliesTo: (testCase) => isInOnlyTail(testCase) && removesBytes(testCase),
    allows: isLostTail,
  },
];

/** Bugs of the product. Delete each entry with its fix. */
const KNOWN_FAILURES: readonly Exemption[] = [
  {
    name: 'known failure: a flipped offset in a compacted log passes for a gap',
    appliesTo: (testCase) => isInCompactedSegment(testCase) && flipsBaseOffset(testCase),
    allows: ({ kind, topic, code }, testCase) =>
      topic === testCase.topic || kind === 'crash' || code === 'BROKER_FAILED',
  },
  {
    name: 'known failure: a corrupt last batch above `end` passes for a torn write',
    appliesTo: (testCase) => isInOnlyTail(testCase) && reachesLastBatch(testCase),
    allows: isLostTail,
  },
];

export function outcomeOf(testCase: Case, { findings, warnings }: Observations): Outcome {
  if (testCase.fault.kind === 'none') {
    if (findings.length > 0) return failureOf(findings[0]);
    if (warnings.length > 0) return { name: 'false alarm', failure: warnings[0] };
  }
  if (findings.length === 0) return { name: 'intact' };
  if (losesOnlyBroker(testCase, { findings, warnings })) return { name: 'intact, with one broker offline' };
  let unexplained = findings.filter((finding) => !isLoudLoss(testCase, finding, warnings));
  if (unexplained.length === 0) return { name: 'loud' };
  for (const { name, appliesTo, allows } of [...LIMITS, ...KNOWN_FAILURES]) {
    if (appliesTo(testCase)) unexplained = unexplained.filter((finding) => !allows(finding, testCase));
    if (unexplained.length === 0) return { name };
  }
  return failureOf(unexplained[0]);
}

function failureOf({ kind, code, detail }: Finding): Outcome {
  return { name: code === undefined ? kind : `${kind} with ${code}`, failure: detail };
}

/** A broker that cannot read a segment may go offline as if its disk were dead, while the others serve everything. */
function losesOnlyBroker({ fileKind, fault, path }: Case, { findings, warnings }: Observations): boolean {
  if (fileKind !== 'N.log' || fault.kind !== 'unreadable') return false;
  return (
    findings.every(({ kind }) => kind === 'out of sync') && warnings.some((warning) => warning.includes(path))
  );
}

/** A sole replica cannot serve what its segments have lost, but the user must learn of the loss. */
function isLoudLoss({ base, topic, fileKind }: Case, finding: Finding, warnings: readonly string[]): boolean {
  if (base.brokers > 1 || topic === undefined) return false;
  const isReported = finding.topic === topic && warnings.some((warning) => warning.includes(topic));
  if (fileKind === 'metadata N.log') return finding.kind === 'lost tail' && isReported;
  if (fileKind !== 'N.log' && fileKind !== 'directory') return false;
  return (
    finding.kind === 'rejected' ||
    (isReported && (finding.kind === 'lost data' || finding.kind === 'lost tail'))
  );
}

function isLostTail({ kind, topic }: Finding, testCase: Case): boolean {
  return kind === 'lost tail' && topic === testCase.topic;
}

function isInCompactedSegment({ fileKind, topic = '' }: Case): boolean {
  return fileKind === 'N.log' && COMPACTED_TOPICS.includes(topic);
}

function removesBytes({ fault }: Case): boolean {
  return ['short', 'empty', 'missing', 'older'].includes(fault.kind);
}

function flipsBaseOffset(testCase: Case): boolean {
  const { kind, range } = testCase.fault;
  if (kind !== 'flip' || range === undefined) return false;
  return batchesAt('atStop', testCase).some(
    ({ from }) => from <= range.from && range.to <= from + BASE_OFFSET_BYTES,
  );
}

/** Whether the fault is in the last segment of a sole replica, and entirely above `end`. */
function isInOnlyTail(testCase: Case): boolean {
  const { base, disk, path, fault } = testCase;
  const paths = [...(base.atStop.files.get(disk)?.keys() ?? [])];
  const segments = paths.filter((other) => parentOf(other) === parentOf(path) && other.endsWith(LOG_SUFFIX));
  if (base.brokers > 1 || path !== segments.sort().at(-1)) return false;
  return (fault.range?.from ?? 0) >= (batchesAt('atCheckpoint', testCase).at(-1)?.to ?? 0);
}

function reachesLastBatch(testCase: Case): boolean {
  return (testCase.fault.range?.to ?? 0) > (batchesAt('atStop', testCase).at(-1)?.from ?? 0);
}

/** The batches that the case's segment had without the fault. */
function batchesAt(moment: 'atStop' | 'atCheckpoint', { base, disk, path }: Case) {
  return batchesOf(base[moment].files.get(disk)?.get(path) ?? Buffer.alloc(0));
}
