// What client-features.ts asks of every client that it tries.

export const CODECS = ['none', 'gzip', 'snappy', 'lz4', 'zstd'] as const;
export type Codec = (typeof CODECS)[number];

interface WriteOptions {
  readonly codec?: Codec;
  readonly idempotent?: boolean;
}

/** How far a client is that writes the numbers from 0 on to a topic, and reads them in a group. */
export interface WorkProgress {
  readonly written: number;
  /** How many different ones. */
  readonly read: number;
  /** Empty if there were none. */
  readonly problems: string;
}

export interface Work {
  progress(): Promise<WorkProgress>;
  /** Writes no more, and resolves when everything is read. */
  end(): Promise<WorkProgress>;
}

/** A client under test. What it lacks is left out. */
export interface TestedClient {
  write(topic: string, values: readonly string[], options: WriteOptions): Promise<unknown>;
  /** Writes two transactions with one value each, and commits only the second one. */
  transact?(topic: string, aborted: string, committed: string): Promise<unknown>;
  /** Default: all. */
  readonly codecs?: readonly Codec[];
  /** It does not need those of Node.js. */
  readonly hasOwnCodecs?: true;
  /** Reads so many records as a member of a group, and commits them. */
  read(topic: string, group: string, count: number): Promise<string[]>;
  /** Writes numbers, and reads them in a group, until it is told to end. */
  work(topic: string, group: string): Promise<Work>;
  /**
   * Reads a topic until the client is closed; without a group, its partition 0. Resolves to a function that
   * returns the values and errors so far.
   */
  listen?(topic: string, group?: string): Promise<() => Promise<string[]>>;
  /** Its work is only to write. */
  readonly canOnlyWrite?: true;
  createTopic(name: string): Promise<unknown>;
  deleteTopic(name: string): Promise<unknown>;
  groups(): Promise<readonly string[]>;
  setProperty?(topic: string, name: string, value: string): Promise<unknown>;
  /** Connects anew with these settings. The result is 'topics' and their names, or 'rejected' and the reason. */
  topics?(settings: Readonly<Record<string, string>>, limitMs: number): Promise<readonly string[]>;
  close(): Promise<unknown>;
}

/** Connects a client to a cluster. */
export type Connect = (addresses: readonly string[]) => Promise<TestedClient>;
