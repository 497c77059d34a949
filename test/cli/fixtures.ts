import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import * as assert from 'uvu/assert';
import { runCommandLine } from '../../src/cli/program.ts';
import { encodeClusterFile } from '../../src/engine/data-directory/cluster-file.ts';
import { createVoterFiles, openVoterFiles } from '../../src/engine/data-directory/voter-files.ts';
import { FileDisk } from '../../src/engine/platform/file-disk.ts';
import { clusterRecords, topicRecords, writeEntries } from '../engine/data-directory/voter-fixtures.ts';
import {
  type PartitionOptions,
  type WrittenSegment,
  writePartition,
} from '../engine/log/partition-fixtures.ts';

export interface CommandResult {
  readonly exitCode: number;
  readonly out: string;
  readonly err: string;
}

/** Runs a command line. */
export async function tidemark(...args: string[]): Promise<CommandResult> {
  let out = '';
  let err = '';
  const exitCode = await runCommandLine(args, {
    out: (text) => {
      out += text;
    },
    err: (text) => {
      err += text;
    },
    showsProgress: false,
    hasColors: false,
    keys: undefined,
  });
  return { exitCode, out, err };
}

/** Calls `run` while stdin has these chunks. */
export async function withInput<T>(
  chunks: readonly (string | Buffer)[] | Readable,
  run: () => Promise<T>,
): Promise<T> {
  const original = Object.getOwnPropertyDescriptor(process, 'stdin') as PropertyDescriptor;
  Object.defineProperty(process, 'stdin', {
    value: chunks instanceof Readable ? chunks : Readable.from(chunks.map((chunk) => Buffer.from(chunk))),
  });
  try {
    return await run();
  } finally {
    Object.defineProperty(process, 'stdin', original);
  }
}

/** The names of the commands that this help lists. */
export function commandsIn(help: string): string[] {
  const section = help.split('Commands:\n')[1]?.split('\n\n')[0] ?? '';
  return Array.from(section.matchAll(/^ {2}([\w-]+)/gm), ([, name]) => name).filter(
    (name) => name !== 'help',
  );
}

/** All commands that do something, such as 'topics create'. */
export async function allCommands(...parent: string[]): Promise<string[]> {
  const names = commandsIn((await tidemark(...parent, '--help')).out);
  if (names.length === 0) return [parent.join(' ')];
  return (await Promise.all(names.map((name) => allCommands(...parent, name)))).flat();
}

/** The parsed lines of a command's --json output. */
export function linesOf(out: string): Record<string, unknown>[] {
  return out
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line));
}

/** Returns the problems that `log verify` finds. */
export async function problemsIn(path: string): Promise<Record<string, unknown>[]> {
  const { out, err, exitCode } = await tidemark('log', 'verify', path, '--json');
  const problems = linesOf(out).filter((line) => 'problem' in line);
  assert.is(exitCode, problems.length > 0 ? 1 : 0, err);
  return problems;
}

export interface TestDirectory {
  readonly path: string;
  readonly disk: FileDisk;
  readonly segments: readonly WrittenSegment[];
  at(path: string): string;
}

export const CLUSTER_ID = 'test';
export const VOTER_ID = 'V'.repeat(22);
export const LOG_NAME = 't-0.AAAAAAAAAAAAAAAAAAAAA0';
export const TOPIC_LOG = `broker-1/${LOG_NAME}`;
export const METADATA_LOG = 'broker-1/__cluster_metadata-0';

/**
 * Calls `work` with a temporary data directory after a clean stop: one broker with a voter, and the partition
 * t-0.
 */
export async function withDataDirectory(
  options: PartitionOptions & { config?: Record<string, string> },
  work: (directory: TestDirectory) => Promise<void>,
): Promise<void> {
  const path = mkdtempSync(join(tmpdir(), 'tidemark-cli-'));
  try {
    mkdirSync(join(path, 'broker-1'));
    const origin = {
      clusterId: CLUSTER_ID,
      initialVoters: [{ id: 1, directoryId: VOTER_ID }],
      isBootstrapping: false,
      revision: 1,
      settings: {},
    };
    writeFileSync(join(path, 'cluster.json'), encodeClusterFile(origin));
    await writeMetadata(join(path, 'broker-1'), options.config ?? {});
    const disk = new FileDisk(path);
    const segments = writePartition(disk, { ...options, directory: TOPIC_LOG });
    await work({ path, disk, segments, at: (name) => join(path, name) });
  } finally {
    rmSync(path, { recursive: true, force: true });
  }
}

/** Entries 1 to 3: the beginning of a term, the cluster, the topic. */
async function writeMetadata(logDir: string, config: Record<string, string>): Promise<void> {
  const disk = new FileDisk(logDir);
  await createVoterFiles(disk, VOTER_ID, false);
  const settings = { clusterId: CLUSTER_ID, broker: 1, isDurable: false };
  const { store } = await openVoterFiles(disk, settings);
  await writeEntries(store, 1, 1, clusterRecords(CLUSTER_ID), topicRecords(0, config, 't'));
  await store.close();
}
