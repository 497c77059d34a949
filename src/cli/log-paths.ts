// Classifies a path argument: a segment, another log file, or the directory of a partition, broker or
// cluster. Accepts the files of both Tidemark and Apache Kafka.
import { type Dirent, existsSync, readdirSync, statSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import type { MetadataImage, MetadataPartition } from '../engine/core/metadata/image.ts';
import { requireKnownFormat } from '../engine/data-directory/cluster-file.ts';
import { brokersIn, holdsCluster } from '../engine/data-directory/directory-layout.ts';
import { isVoterDirectory } from '../engine/data-directory/voter-files.ts';
import { META_PROPERTIES_FILE } from '../engine/log/files/checkpoint-files.ts';
import {
  brokerName,
  CLUSTER_FILE,
  EPOCHS_FILE,
  LOG_SUFFIX,
  partitionOf,
  startsIn,
} from '../engine/log/files/file-names.ts';
import { QUORUM_DIRECTORY } from '../engine/log/quorum-store.ts';
import { checkpointsIn } from '../engine/log/recovery/inspection.ts';
import { FileDisk } from '../engine/platform/file-disk.ts';
import { CommandError } from './command-line.ts';

/** The name of a segment or index file, optionally with a suffix such as Kafka's `.deleted`. */
const SEGMENT_NAME = /^(\d{20})(\.log|\.index|\.timeindex)(\.[\w.-]+)?$/;
const SAVED_NAME = /\.(\d+)-\d+(?:\.\d+)?\.(?:cut|lost)$/;
/** Matches the name of a log directory without a topic id, as used by Apache Kafka and by our metadata log. */
const NAME_WITHOUT_ID = /.-\d+$/;

export interface FilePath {
  readonly kind: 'file';
  /** The absolute path of the directory that contains the file. */
  readonly directory: string;
  readonly name: string;
  /** Undefined for files that are neither a segment nor its offset or time index. */
  readonly segment: { readonly baseOffset: number; readonly suffix: string } | undefined;
}

export interface DirectoryPath {
  readonly kind: 'partition' | 'broker' | 'cluster';
  /** The absolute path of the directory. For a partition, this is the parent of the partition's directory. */
  readonly root: string;
  /** The directories of the partitions, relative to `root` and sorted by name. */
  readonly partitions: readonly string[];
  readonly brokers: readonly string[];
  /** The enclosing data directory, if it is Tidemark's. */
  readonly dataDirectory: string | undefined;
}

export function classify(path: string): FilePath | DirectoryPath {
  const absolute = resolve(path);
  const stats = statSync(absolute, { throwIfNoEntry: false });
  if (stats === undefined) throw new CommandError(`${absolute} does not exist.`);
  if (!stats.isDirectory()) return classifyFile(absolute);
  const entries = list(absolute);
  if (isPartition(entries)) {
    return {
      kind: 'partition',
      root: dirname(absolute),
      partitions: [basename(absolute)],
      brokers: [],
      dataDirectory: dataDirectoryOf(dirname(dirname(absolute))),
    };
  }
  const brokers = entries
    .filter((entry) => !entry.isFile() && /^broker-\d+$/.test(entry.name))
    .map(({ name }) => name);
  if (holdsCluster(absolute) || brokers.some((name) => isBroker(join(absolute, name)))) {
    const partitions = brokers.flatMap((broker) =>
      partitionsOf(join(absolute, broker)).map((name) => `${broker}/${name}`),
    );
    return { kind: 'cluster', root: absolute, partitions, brokers, dataDirectory: dataDirectoryOf(absolute) };
  }
  if (isBroker(absolute)) {
    const partitions = partitionsOf(absolute);
    const dataDirectory = dataDirectoryOf(dirname(absolute));
    return { kind: 'broker', root: absolute, partitions, brokers: [''], dataDirectory };
  }
  throw new CommandError(
    `${path} holds no log: expected a data directory (with ${CLUSTER_FILE}), a broker's directory (with ${META_PROPERTIES_FILE} or partitions such as orders-0), or a partition's (with files such as ${'0'.repeat(20)}${LOG_SUFFIX}).`,
  );
}

/**
 * Recognizes the path of a partition whose files are lost: the broker's checkpoints list the partition, but its
 * directory is missing or has no log files. Returns undefined for any other path.
 */
export function lostPartition(path: string): DirectoryPath | undefined {
  const absolute = resolve(path);
  const root = dirname(absolute);
  const dataDirectory = dataDirectoryOf(dirname(root));
  const stats = statSync(absolute, { throwIfNoEntry: false });
  const isLog = stats?.isDirectory() === false || (stats !== undefined && isPartition(list(absolute)));
  if (isLog || dataDirectory === undefined) return undefined;
  const name = basename(absolute);
  const isKnown = knownNames(root, '').includes(name);
  return isKnown ? { kind: 'partition', root, partitions: [name], brokers: [], dataDirectory } : undefined;
}

/**
 * Returns the partition directories to check. A missing directory is included if both the cluster's metadata and the
 * broker's checkpoints say that it should exist.
 */
export function partitionsAt(
  { root, partitions, brokers }: DirectoryPath,
  image: MetadataImage | undefined,
): string[] {
  const lost = brokers.flatMap((broker) => {
    const id = brokerIdOf(join(root, broker));
    return knownNames(root, broker)
      .filter((name) => partitionIn(image, name)?.replicas.includes(id))
      .map((name) => (broker === '' ? name : `${broker}/${name}`));
  });
  return [...new Set([...partitions, ...lost])].sort();
}

function brokerIdOf(path: string): number {
  return Number(basename(path).slice('broker-'.length));
}

function knownNames(root: string, broker: string): string[] {
  return [...(checkpointsIn(new FileDisk(root), broker)?.logs.keys() ?? [])];
}

/** Returns the partition whose log is in this directory. */
function partitionIn(image: MetadataImage | undefined, directory: string): MetadataPartition | undefined {
  const { topicId = '', partition = -1 } = partitionOf(basename(directory)) ?? {};
  return image?.partitionOf(image.fields.namesById.get(topicId) ?? '', partition);
}

function classifyFile(absolute: string): FilePath {
  const name = basename(absolute);
  requireKnownFormatOf(resolve(absolute, '../../..'));
  const [, digits, suffix = LOG_SUFFIX] = SEGMENT_NAME.exec(name) ?? SAVED_NAME.exec(name) ?? [];
  const baseOffset = Number(digits);
  const isSegment = Number.isSafeInteger(baseOffset);
  return {
    kind: 'file',
    directory: dirname(absolute),
    name,
    segment: isSegment ? { baseOffset, suffix } : undefined,
  };
}

function list(directory: string): Dirent[] {
  try {
    return readdirSync(directory, { withFileTypes: true }).sort((one, other) =>
      one.name < other.name ? -1 : 1,
    );
  } catch (error) {
    throw new CommandError(`${directory} cannot be read: ${(error as Error).message}.`);
  }
}

function isPartition(entries: readonly Dirent[]): boolean {
  return entries.some(
    (entry) =>
      entry.isFile() &&
      (SEGMENT_NAME.test(entry.name) || startsIn([entry.name]).length > 0 || entry.name === EPOCHS_FILE),
  );
}

function isBroker(directory: string): boolean {
  const hasMetaProperties = list(directory).some(({ name }) => name === META_PROPERTIES_FILE);
  return hasMetaProperties || partitionsOf(directory).length > 0;
}

function partitionsOf(directory: string): string[] {
  // A broker's directory may be a dangling symbolic link. Skip it, so that the other brokers are still checked.
  if (!existsSync(directory)) return [];
  return (
    list(directory)
      .filter((entry) => entry.isDirectory() && (partitionOf(entry.name) || NAME_WITHOUT_ID.test(entry.name)))
      // Skip old copies of the metadata log, which were set aside under another name. They may be corrupt.
      .filter(({ name }) => name === QUORUM_DIRECTORY || !isVoterDirectory(name))
      .filter(({ name }) => isPartition(list(join(directory, name))))
      .map(({ name }) => name)
  );
}

function dataDirectoryOf(candidate: string): string | undefined {
  requireKnownFormatOf(candidate);
  return holdsCluster(candidate) ? candidate : undefined;
}

/** Throws if `candidate` is a data directory in an unknown format, where every batch would look corrupt. */
function requireKnownFormatOf(candidate: string): void {
  if (holdsCluster(candidate)) requireKnownFormat(candidate);
}

/** Returns the directories of the brokers that may have other replicas of a log. */
export function peersOf({ root, dataDirectory }: DirectoryPath, directory: string): FileDisk[] {
  if (dataDirectory === undefined) return [];
  const others = brokersIn(dataDirectory).filter((id) => id !== brokerIdOf(dirname(join(root, directory))));
  return others.map((id) => new FileDisk(join(dataDirectory, brokerName(id))));
}

export function isMetadataLog(partition: string): boolean {
  return basename(partition) === QUORUM_DIRECTORY;
}
