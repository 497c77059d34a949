import { METADATA_TOPIC } from '../../../src/engine/core/metadata/topic-name.ts';
import { LOG_SUFFIX, parentOf } from '../../../src/engine/log/files/file-names.ts';
import type { Case } from './cases.ts';
import { batchesOf } from './faults.ts';
import type { Finding, Observations } from './restart.ts';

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

export function outcomeOf(testCase: Case, { findings, warnings }: Observations): Outcome {
  if (testCase.fault.kind === 'none') {
    if (findings.length > 0) return failureOf(findings[0]);
    if (warnings.length > 0) return { name: 'false alarm', failure: warnings[0] };
  }
  if (findings.length === 0) return { name: 'intact' };
  let unexplained = findings.filter((finding) => !isLoudLoss(testCase, finding, warnings));
  if (unexplained.length === 0) return { name: 'loud' };
  for (const { name, appliesTo, allows } of LIMITS) {
    if (appliesTo(testCase)) unexplained = unexplained.filter((finding) => !allows(finding, testCase));
    if (unexplained.length === 0) return { name };
  }
  return failureOf(unexplained[0]);
}

function failureOf({ kind, code, detail }: Finding): Outcome {
  return { name: code === undefined ? kind : `${kind} with ${code}`, failure: detail };
}

/** A sole replica cannot serve what its segments have lost, but the user must learn of the loss. */
function isLoudLoss({ base, topic, fileKind }: Case, finding: Finding, warnings: readonly string[]): boolean {
  if (base.brokers > 1 || topic === undefined) return false;
  const isReported = finding.topic === topic && warnings.some((warning) => warning.includes(topic));
  if (fileKind === 'metadata N.log') return finding.kind === 'lost tail' && isReported;
  if (fileKind !== 'N.log' && fileKind !== 'directory') return false;
  return isReported && (finding.kind === 'lost data' || finding.kind === 'lost tail');
}

function isLostTail({ kind, topic }: Finding, testCase: Case): boolean {
  return kind === 'lost tail' && topic === testCase.topic;
}

function removesBytes({ fault }: Case): boolean {
  return ['short', 'empty', 'missing', 'older'].includes(fault.kind);
}

/** Whether the fault is in the last segment of a sole replica, and entirely above `end`. */
function isInOnlyTail(testCase: Case): boolean {
  const { base, disk, path, fault } = testCase;
  const paths = [...(base.atStop.files.get(disk)?.keys() ?? [])];
  const segments = paths.filter((other) => parentOf(other) === parentOf(path) && other.endsWith(LOG_SUFFIX));
  if (base.brokers > 1 || path !== segments.sort().at(-1)) return false;
  return (fault.range?.from ?? 0) >= (batchesAt('atCheckpoint', testCase).at(-1)?.to ?? 0);
}

/** The batches that the case's segment had without the fault. */
function batchesAt(moment: 'atStop' | 'atCheckpoint', { base, disk, path }: Case) {
  return batchesOf(base[moment].files.get(disk)?.get(path) ?? Buffer.alloc(0));
}
