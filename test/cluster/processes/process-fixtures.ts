// Other processes that use a data directory, and do what a test tells them.
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { errorCodes, TidemarkError } from '../../../src/engine/common/errors.ts';
import { statOf } from '../../../src/engine/platform/process-identity.ts';
import { type ConnectToDirectoryOptions, connect, type DirectoryClient } from '../../../src/index.ts';
import { withDirectory } from '../../engine/data-directory/directory-fixtures.ts';
import { sleep, until } from '../../threads/fixtures.ts';

export { testUnless } from '../../tools/platform.ts';

/** Runs a program as a container does: with its own processes, network and host name, but the same files. */
export const CONTAINER = 'unshare --pid --fork --kill-child --mount-proc --net --uts'.split(' ');
export const containerObstacle =
  spawnSync(CONTAINER[0], [...CONTAINER.slice(1), 'true']).status === 0
    ? undefined
    : 'this user cannot make namespaces';

const ENTRY = new URL('../../../package/index.js', import.meta.url);

/** Runs each line of its input as the body of a function, with the exports of Tidemark and its `client` at hand. */
const PROGRAM = `
  import { createInterface } from 'node:readline';
  Object.assign(globalThis, await import(process.argv[1]));
  const AsyncFunction = (async () => {}).constructor;
  for await (const line of createInterface({ input: process.stdin })) {
    const { sequence, code } = JSON.parse(line);
    new AsyncFunction(code)().then(
      (value) => console.log(JSON.stringify({ sequence, value })),
      (error) => console.log(JSON.stringify({ sequence, error: { code: error.code, message: error.message } })),
    );
  }
  process.exit();`;

function errorOf({ code, message }: TidemarkError): Error {
  return code in errorCodes ? new TidemarkError(code, message) : new Error(`${code}: ${message}`);
}

class Peer {
  readonly #child: ChildProcess;
  readonly #ended: Promise<unknown>;
  readonly #responses = new Map<number, (response: { value?: unknown; error?: TidemarkError }) => void>();

  constructor(within: readonly string[] = [], entry = ENTRY) {
    const [program, ...args] = [
      ...within,
      process.execPath,
      '--input-type=module',
      '-e',
      PROGRAM,
      entry.href,
    ];
    const child = spawn(program, args, { stdio: ['pipe', 'pipe', 'inherit'] });
    child.stdin.on('error', () => undefined);
    createInterface({ input: child.stdout }).on('line', (line) => {
      const response = JSON.parse(line);
      this.#responses.get(response.sequence)?.(response);
    });
    this.#child = child;
    this.#ended = once(child, 'close');
  }

  get pid(): number {
    return this.#child.pid as number;
  }

  /** Resolves to what the code returns. Stays pending if the process is killed first. */
  run<T = unknown>(code: string): Promise<T> {
    const sequence = this.#responses.size;
    this.#child.stdin?.write(`${JSON.stringify({ sequence, code })}\n`);
    return new Promise((resolve, reject) => {
      this.#responses.set(sequence, ({ value, error }) =>
        error === undefined ? resolve(value as T) : reject(errorOf(error)),
      );
    });
  }

  async connect(options: ConnectToDirectoryOptions): Promise<this> {
    await this.run(`globalThis.client = await connect(${JSON.stringify(options)});`);
    return this;
  }

  pause(): Promise<void> {
    this.#child.kill('SIGSTOP');
    return this.paused();
  }

  /** Resolves when all of its threads have stopped. They run on until one of them has taken the signal. */
  async paused(): Promise<void> {
    const threads = `/proc/${this.pid}/task`;
    if (process.platform !== 'linux') return sleep(200);
    await until('it is paused', () => readdirSync(threads).every((id) => statOf(Number(id))[0] === 'T'));
  }

  resume(): void {
    this.#child.kill('SIGCONT');
  }

  /** Ends its program without close() or exit(). Resolves when the process has exited by itself. */
  async end(): Promise<void> {
    await this.run('process.exit = () => undefined');
    this.#child.stdin?.end();
    await this.#ended;
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL');
    await this.#ended;
  }
}

type Options = Partial<ConnectToDirectoryOptions>;

export interface Sharing {
  /** The directory that holds `dataDir`, with space for others. */
  readonly root: string;
  readonly dataDir: string;
  /** Connects this process, which may host by default. Each client counts as a process of its own. */
  open(options?: Options): Promise<DirectoryClient>;
  /** Starts another process, and connects it in the same way. */
  start(options?: Options): Promise<Peer>;
  /** Starts a process that has not connected yet. It imports Tidemark from `entry`. */
  spawn(within?: readonly string[], entry?: URL): Peer;
}

/** Runs a test, and ends its clients and processes afterwards, even if it fails. */
export function withSharing(run: (sharing: Sharing) => Promise<void>): Promise<void> {
  return withDirectory(async (root) => {
    const dataDir = join(root, 'data');
    const clients: DirectoryClient[] = [];
    const peers: Peer[] = [];
    const spawnPeer = (within?: readonly string[], entry?: URL): Peer =>
      peers[peers.push(new Peer(within, entry)) - 1];
    try {
      await run({
        root,
        dataDir,
        open: async (options) =>
          clients[clients.push(await connect({ dataDir, host: true, ...options })) - 1],
        start: (options) => spawnPeer().connect({ dataDir, host: true, ...options }),
        spawn: spawnPeer,
      });
    } finally {
      await Promise.allSettled(clients.map((client) => client.close({ timeoutMs: 0 })));
      await Promise.all(peers.map((peer) => peer.kill()));
    }
  });
}

/** Repeats a call until it succeeds. Its short timeout is meant for a later fault, but a busy machine may exceed it. */
export async function eventually<T>(call: () => Promise<T>): Promise<T> {
  const results: T[] = [];
  await until(
    'a call succeeds',
    () =>
      call().then(
        (result) => results.push(result) > 0,
        () => false,
      ),
    60_000,
  );
  return results[0];
}

/** Returns a logger that collects its warnings. */
export function collecting(warnings: string[]) {
  const ignore = (): void => undefined;
  return { info: ignore, error: ignore, warn: (_: object, message: string) => void warnings.push(message) };
}

export async function valuesIn(client: Pick<DirectoryClient, 'read'>, topic: string): Promise<string[]> {
  const values: string[] = [];
  for (let offset = 0; ; ) {
    const { records, nextOffset } = await client.read(topic, { partition: 0, offset });
    if (nextOffset === offset) return values;
    for (const { value } of records) values.push(String(value));
    offset = nextOffset;
  }
}

/** Returns when each file of a directory, and the directory itself, was last written. */
export function writesIn(path: string): Record<string, number> {
  const names = ['.', ...(readdirSync(path, { recursive: true }) as string[])];
  return Object.fromEntries(names.map((name) => [name, statSync(join(path, name)).mtimeMs]));
}
