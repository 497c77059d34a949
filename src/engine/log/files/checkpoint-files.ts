// Reads and writes the small text files that use Apache Kafka's formats. Also has helpers for checksum lines and for
// replacing a file atomically.
import { Buffer } from 'node:buffer';
import { crc32cByTable } from '../../../../native-free/crc32c/index.ts';
import { type Disk, DiskError, type DiskFile, isUnmovable } from './disk.ts';
import { parentOf } from './file-names.ts';

/** Identifies the broker directory that contains it. */
export const META_PROPERTIES_FILE = 'meta.properties';

export interface EpochStart {
  readonly epoch: number;
  readonly startOffset: number;
}

export interface MetaProperties {
  readonly clusterId: string;
  readonly nodeId: number;
  /** A uuid in Kafka's form: 16 bytes as 22 characters of base64url. */
  readonly directoryId: string;
}

/** Thrown for a file that cannot be read. 'newer': a later version of Tidemark or Kafka wrote it. */
export class CheckpointError extends Error {
  override readonly name = 'CheckpointError';
  readonly path: string;
  readonly reason: 'corrupt' | 'newer';

  constructor(path: string, reason: 'corrupt' | 'newer', message: string) {
    super(message);
    this.path = path;
    this.reason = reason;
  }
}

const INT32_MAX = 2 ** 31 - 1;
const MAX_QUOTED_LENGTH = 60;
const READ_BYTES = 256 * 1024;
/**
 * The size of a page. A write of up to this size at the start of a file is atomic, even if the process is
 * killed.
 */
const ATOMIC_WRITE_BYTES = 4096;

function corruptError(
  path: string,
  line: number,
  expected: string,
  found: string | undefined,
): CheckpointError {
  return new CheckpointError(
    path,
    'corrupt',
    `${path} is corrupt: line ${line} should be ${expected}, but is ${quote(found)}.`,
  );
}

function quote(text: string | undefined): string {
  return text === undefined ? 'missing' : `'${text.replace(/[^ -~]/g, '?').slice(0, MAX_QUOTED_LENGTH)}'`;
}

export function newerVersionError(path: string, version: number, known: number): CheckpointError {
  return new CheckpointError(
    path,
    'newer',
    `${path} has version ${version}; this version of Tidemark reads ${known}. Use the version that wrote it.`,
  );
}

/**
 * Parses a number, and accepts only the form that the encoders write: no sign, no leading zeros, exact as a
 * JavaScript number.
 */
function parseUnsigned(text: string | undefined, max: number): number | undefined {
  if (text === undefined || !/^(0|[1-9]\d{0,15})$/.test(text)) return undefined;
  const number = Number(text);
  return number <= max ? number : undefined;
}

function requireUnsigned(what: string, number: number): void {
  if (!Number.isSafeInteger(number) || number < 0) throw new Error(`${number} is not a valid ${what}`);
}

/** Splits a file into lines. A truncated file lacks the last newline, and gets an extra line that fails to decode. */
function linesOf(bytes: Uint8Array): string[] {
  const lines = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1').split('\n');
  if (lines.at(-1) === '') lines.pop();
  else lines.push('(no end of line)');
  return lines;
}

/** Encodes Kafka's table: its version, the number of entries, and a line for each. A checksum line follows. */
export function encodeEpochs(entries: readonly EpochStart[]): Buffer {
  const lines = entries.map(({ epoch, startOffset }) => `${epoch} ${startOffset}`);
  return encodeChecked([0, lines.length, ...lines].join('\n'));
}

/** Also accepts Kafka's own file, which has no checksum line. */
export function decodeEpochs(path: string, bytes: Uint8Array): EpochStart[] {
  const [version, count, ...lines] = decodeChecked(bytes)?.split('\n') ?? linesOf(bytes);
  if (version !== '0' || count !== `${lines.length}` || !lines.every((line) => /^\d+ \d+$/.test(line)))
    throw new CheckpointError(path, 'corrupt', `${path} is corrupt.`);
  return lines
    .map((line) => line.split(' ').map(Number))
    .map(([epoch, startOffset]) => ({ epoch, startOffset }));
}

/**
 * Whether the text is a uuid in Kafka's form. The last of the 22 characters holds two bits only, so only four
 * characters are possible there.
 */
function isUuid(text: string | undefined): text is string {
  return text !== undefined && /^[a-zA-Z0-9_-]{21}[AQgw]$/.test(text);
}

export function encodeMetaProperties({ clusterId, nodeId, directoryId }: MetaProperties): Buffer {
  requireUnsigned('node id', nodeId);
  if (!isClusterId(clusterId) || !isUuid(directoryId))
    throw new Error(`'${clusterId}', '${directoryId}' are not valid ids`);
  return encodeChecked(`version=1\ncluster.id=${clusterId}\nnode.id=${nodeId}\ndirectory.id=${directoryId}`);
}

/**
 * Decodes `meta.properties`. So that Kafka's own file can be read too, comments are allowed, the order is free, and the
 * CRC line is optional. Unknown properties are rejected.
 */
export function decodeMetaProperties(path: string, bytes: Uint8Array): MetaProperties {
  const values = new Map<string, string>();
  (decodeChecked(bytes)?.split('\n') ?? linesOf(bytes)).forEach((line, index) => {
    if (line.startsWith('#') || line === '') return;
    const [, key, value] = /^(version|cluster\.id|node\.id|directory\.id)=(.*)$/.exec(line) ?? [];
    if (key === undefined || values.has(key))
      throw corruptError(path, index + 1, 'version, cluster.id, node.id or directory.id, each once', line);
    values.set(key, value);
  });
  const version = parseUnsigned(values.get('version'), INT32_MAX);
  if (version !== undefined && version > 1) throw newerVersionError(path, version, 1);
  const invalid = (key: string): CheckpointError =>
    new CheckpointError(path, 'corrupt', `${path} is corrupt: ${key} is ${quote(values.get(key))}.`);
  if (version !== 1) throw invalid('version');
  const nodeId = parseUnsigned(values.get('node.id'), INT32_MAX);
  if (nodeId === undefined) throw invalid('node.id');
  const clusterId = values.get('cluster.id');
  if (!isClusterId(clusterId)) throw invalid('cluster.id');
  const directoryId = values.get('directory.id');
  if (!isUuid(directoryId)) throw invalid('directory.id');
  return { clusterId, nodeId, directoryId };
}

function isClusterId(text: string | undefined): text is string {
  return text !== undefined && /^[a-zA-Z0-9._-]{1,100}$/.test(text);
}

/** Encodes text, followed by a line with its CRC-32C. */
export function encodeChecked(text: string): Buffer {
  return Buffer.from(`${text}\n${crc32cByTable(Buffer.from(text)).toString(16)}\n`);
}

/** Decodes the result of encodeChecked(). Returns undefined if the checksum does not match. */
export function decodeChecked(bytes: Uint8Array): string | undefined {
  const lines = Buffer.from(bytes).toString();
  const text = lines.slice(0, lines.lastIndexOf('\n', lines.length - 2));
  return encodeChecked(text).equals(bytes) ? text : undefined;
}

/** Like decodeChecked(), but throws a CheckpointError. */
export function requireChecked(path: string, bytes: Uint8Array): string {
  const text = decodeChecked(bytes);
  if (text !== undefined) return text;
  throw new CheckpointError(path, 'corrupt', `${path} is corrupt: its checksum does not match.`);
}

/** Returns undefined if the file or directory that `use` needs is missing. */
function ifExists<T>(use: () => T): T | undefined {
  try {
    return use();
  } catch (error) {
    if (error instanceof DiskError && error.code === 'ENOENT') return undefined;
    throw error;
  }
}

export function hasDirectory(disk: Disk, directory: string): boolean {
  return ifExists(() => disk.list(directory)) !== undefined;
}

export function listIfExists(disk: Disk, directory: string): string[] {
  return ifExists(() => disk.list(directory)) ?? [];
}

export function openIfExists(disk: Disk, path: string): DiskFile | undefined {
  return ifExists(() => disk.open(path, 'read'));
}

/**
 * Renames a directory. If the file system cannot do that, moves its entries one by one, starting with `first`. Unlike a
 * rename, that is not atomic.
 */
export function moveDirectory(disk: Disk, from: string, to: string, first?: string): void {
  try {
    disk.rename(from, to);
  } catch (error) {
    if (!isUnmovable(error)) throw error;
    disk.makeDirectory(to);
    if (first !== undefined) renameIfExists(disk, `${from}/${first}`, `${to}/${first}`);
    for (const name of disk.list(from).map((entry) => entry.replace('/', '')))
      moveDirectory(disk, `${from}/${name}`, `${to}/${name}`);
    disk.remove(from);
  }
}

/** Returns false if there is nothing at `from`. */
export function renameIfExists(disk: Disk, from: string, to: string): boolean {
  try {
    disk.rename(from, to);
    return true;
  } catch (error) {
    if (error instanceof DiskError && error.code === 'ENOENT') return false;
    throw error;
  }
}

/**
 * Syncs the file at `path`. Pass 'create' if the file can be rebuilt: a missing file is then created empty, instead of
 * causing a DiskError.
 */
export async function syncFile(disk: Disk, path: string, mode?: 'create'): Promise<void> {
  const file = disk.open(path, mode);
  try {
    await file.sync();
  } finally {
    file.close();
  }
}

/** Returns a copy of the whole file, or undefined if it is missing. */
export function readWhole(disk: Disk, path: string): Buffer | undefined {
  const file = openIfExists(disk, path);
  if (file === undefined) return undefined;
  try {
    const bytes = Buffer.alloc(file.size);
    // The file is read in parts, because a disk's read buffer grows to the largest read and never shrinks.
    for (let at = 0; at < bytes.length; at += READ_BYTES) file.read(at, READ_BYTES).copy(bytes, at);
    return bytes;
  } finally {
    file.close();
  }
}

/** Like readWhole(), but also returns undefined after an EIO. Use it for files that can be rebuilt. */
export function readIfReadable(disk: Disk, path: string): Buffer | undefined {
  try {
    return readWhole(disk, path);
  } catch (error) {
    if (error instanceof DiskError && error.code === 'EIO') return undefined;
    throw error;
  }
}

/** Returns the text of a file with a checksum line, or undefined if it is missing, unreadable or corrupt. */
export function readChecked(disk: Disk, path: string): string | undefined {
  const bytes = readIfReadable(disk, path);
  return bytes && decodeChecked(bytes);
}

/**
 * Replaces the contents of an open file. The file is not truncated first: ext4 would treat that as a
 * replacement, and flush the file when it is closed.
 */
export function writeWhole(file: DiskFile, bytes: Uint8Array): void {
  if (bytes.length > 0) file.write(0, [bytes]);
  if (file.size > bytes.length) file.truncate(bytes.length);
}

/** Returns undefined if the file is missing. */
export function readDecoded<T>(
  disk: Disk,
  path: string,
  decode: (path: string, bytes: Uint8Array) => T,
): T | undefined {
  const bytes = readWhole(disk, path);
  return bytes === undefined ? undefined : decode(disk.locate(path), bytes);
}

/** Replacements in progress, by disk and path. */
const replacing = new WeakMap<Disk, Map<string, Promise<void>>>();

function replacingOn(disk: Disk): Map<string, Promise<void>> {
  const known = replacing.get(disk);
  if (known !== undefined) return known;
  const fresh = new Map<string, Promise<void>>();
  replacing.set(disk, fresh);
  return fresh;
}

/**
 * Replaces a file atomically and durably. After a crash or a power failure, the file has either its old or its new
 * contents. Once the promise resolves, the new contents are durable. Calls for the same path are serialized.
 */
export function replaceFile(disk: Disk, path: string, bytes: Uint8Array): Promise<void> {
  const waiting = replacingOn(disk);
  const before = waiting.get(path);
  const replace = (): Promise<void> => replaceDurably(disk, path, bytes);
  const replacement = before === undefined ? replace() : before.then(replace, replace);
  const cleanUp = (): void => {
    if (waiting.get(path) === replacement) waiting.delete(path);
  };
  waiting.set(path, replacement);
  replacement.then(cleanUp, cleanUp);
  return replacement;
}

async function replaceDurably(disk: Disk, path: string, bytes: Uint8Array): Promise<void> {
  const temporary = writeTemporary(disk, path, bytes);
  await syncFile(disk, temporary);
  disk.rename(temporary, path);
  await disk.syncDirectory(parentOf(path));
}

/**
 * Replaces a file without an fsync. If the process is killed, the file is the old one or the new one. After a power
 * failure it may hold anything.
 */
export function replaceFileNow(disk: Disk, path: string, bytes: Uint8Array): void {
  if (replacingOn(disk).has(path)) throw new Error(`${path} has a durable replacement in progress`);
  disk.rename(writeTemporary(disk, path, bytes), path);
}

/**
 * Overwrites a file in place, which takes less than half the time of replaceFileNow(). Falls back to replaceFileNow()
 * if the new contents are shorter than the file, or too large for an atomic write.
 */
export function overwriteFileNow(disk: Disk, path: string, bytes: Uint8Array): void {
  if (bytes.length <= ATOMIC_WRITE_BYTES) {
    const file = disk.open(path, 'create');
    try {
      if (file.size <= bytes.length) {
        file.write(0, [bytes]);
        return;
      }
    } finally {
      file.close();
    }
  }
  replaceFileNow(disk, path, bytes);
}

/** Writes `PATH.tmp`, as Kafka does, and returns its path. Overwrites any such file that a crash left behind. */
function writeTemporary(disk: Disk, path: string, bytes: Uint8Array): string {
  const temporary = `${path}.tmp`;
  const file = disk.open(temporary, 'create');
  try {
    writeWhole(file, bytes);
  } finally {
    file.close();
  }
  return temporary;
}
