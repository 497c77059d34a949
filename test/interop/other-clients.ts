// Clients in other languages. Each is a small program in clients/, which is installed on first use, and does what its input says.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { findKafkaTools, javaOptions } from './kafka-tools.ts';
import { isInstalled, runProgram } from './programs.ts';
import type { Connect, Work, WorkProgress } from './tested-client.ts';

export const CONFLUENT_KAFKA = '2.16.2';
/** The module of its admin client, which names the version of the rest. */
export const FRANZ_GO_ADMIN = '1.20.1';
const INSTALL_LIMIT_MS = 240_000;
/** For all calls of one client. */
const CLIENT_LIMIT_MS = 300_000;

const PROGRAMS = fileURLToPath(new URL('../../../test/interop/clients/', import.meta.url));

interface Command {
  readonly program: string;
  readonly args: readonly string[];
  readonly environment?: NodeJS.ProcessEnv;
}

/** How each client is started. Rejects, or resolves to a reason, if this machine cannot run it. */
const commands: Readonly<Record<string, (print: (line: string) => void) => Promise<Command | string>>> = {
  async Java(print) {
    const tools = await findKafkaTools(print);
    if (typeof tools === 'string') return tools;
    return { program: 'java', args: [...javaOptions(tools.jars), join(PROGRAMS, 'Java.java')] };
  },
  async librdkafka() {
    if (!(await isInstalled('python3', '--version'))) return 'python3 is missing';
    const installDir = join(tmpdir(), `tidemark-interop-confluent-kafka-${CONFLUENT_KAFKA}`);
    const install = ['-m', 'pip', 'install', '--quiet', '--target', installDir];
    if (!existsSync(installDir)) await run('python3', [...install, `confluent-kafka==${CONFLUENT_KAFKA}`]);
    const environment = { ...process.env, PYTHONPATH: installDir };
    return { program: 'python3', args: [join(PROGRAMS, 'librdkafka.py')], environment };
  },
  async 'franz-go'() {
    if (!(await isInstalled('go', 'version'))) return 'go is missing';
    const installDir = join(tmpdir(), `tidemark-interop-franz-go-${FRANZ_GO_ADMIN}`);
    mkdirSync(installDir, { recursive: true });
    cpSync(join(PROGRAMS, 'franz.go'), join(installDir, 'main.go'));
    if (!existsSync(join(installDir, 'go.sum'))) {
      writeFileSync(join(installDir, 'go.mod'), 'module interop\n');
      await run('go', ['get', `github.com/twmb/franz-go/pkg/kadm@v${FRANZ_GO_ADMIN}`], installDir);
    }
    await run('go', ['build', '-o', 'client', 'main.go'], installDir);
    return { program: join(installDir, 'client'), args: [] };
  },
};

async function run(program: string, args: readonly string[], directory?: string): Promise<void> {
  const { code, errors } = await runProgram(program, args, INSTALL_LIMIT_MS, directory);
  if (code !== 0) throw new Error(`${program} ${args[0]} has failed: ${errors.trim().split('\n').at(-1)}`);
}

export const otherClients = Object.keys(commands);

/** Makes a client ready to connect, or returns the reason why this machine cannot run it. */
export async function findClient(name: string, print: (line: string) => void): Promise<Connect | string> {
  let command: Command | string;
  try {
    command = await commands[name](print);
  } catch (error) {
    return (error as Error).message;
  }
  return typeof command === 'string' ? command : connector(command);
}

/** Starts a client's program when it is to connect. */
function connector({ program, args, environment }: Command): Connect {
  return async (addresses) => {
    const child = spawn(program, [...args, addresses.join(',')], {
      env: environment,
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    const limit = setTimeout(() => child.kill('SIGKILL'), CLIENT_LIMIT_MS);
    // The end of its output tells of it too.
    child.stdin.on('error', () => undefined);
    const results = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    const call = async (...words: readonly unknown[]): Promise<string[]> => {
      child.stdin.write(`${words.join('\t')}\n`);
      const { done, value } = await results.next();
      if (done === true)
        throw new Error(`the client's program has ended during "${words.slice(0, 3).join(' ')}"`);
      return value.split('\t');
    };
    const work = async (topic: string, group: string): Promise<Work> => {
      await call('begin', topic, group);
      return {
        progress: async () => progressOf(await call('progress')),
        end: async () => progressOf(await call('end')),
      };
    };
    return {
      hasOwnCodecs: true,
      write: (topic, values, { codec = 'none', idempotent = false }) =>
        call('write', topic, codec, idempotent, ...values),
      transact: (topic, aborted, committed) => call('transact', topic, aborted, committed),
      read: (topic, group, count) => call('read', topic, group, count),
      work,
      async listen(topic, group = '-') {
        await call('listen', topic, group);
        return async () => (await call('received')).filter((value) => value !== '');
      },
      createTopic: (topic) => call('create', topic),
      deleteTopic: (topic) => call('delete', topic),
      groups: () => call('groups'),
      setProperty: (topic, name, value) => call('configure', topic, name, value),
      topics: (settings, limitMs) =>
        call('topics', limitMs, ...Object.entries(settings).map(([name, value]) => `${name}=${value}`)),
      async close() {
        child.stdin.end();
        if (child.exitCode === null && child.signalCode === null) await once(child, 'exit');
        clearTimeout(limit);
      },
    };
  };
}

function progressOf([written, read, problems]: readonly string[]): WorkProgress {
  return { written: Number(written), read: Number(read), problems };
}
