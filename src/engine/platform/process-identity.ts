import { readFileSync, readlinkSync } from 'node:fs';
import { hostname } from 'node:os';
import { basename } from 'node:path';
import { threadId } from 'node:worker_threads';

const PS_TIMEOUT_MS = 5_000;
/** `ps` and some file systems round their times to whole seconds. */
const TIME_TOLERANCE_MS = 3_000;

/** Identifies a process. Where the system provides them, the other fields distinguish processes with the same pid. */
export interface ProcessIdentity {
  readonly pid: number;
  /** When the process was started, in the units of the system. '' if unknown. */
  readonly startTime: string;
  /** Identifies the boot of the machine. '' if unknown. */
  readonly boot: string;
  /**
   * Identifies the namespace of the pid. Containers may share files and the boot of the machine, but not
   * their pids. '' if unknown.
   */
  readonly namespace: string;
}

export function thisProcess(): ProcessIdentity {
  const { pid } = process;
  return { pid, startTime: startTimeOf(pid), boot: bootId(), namespace: processNamespace() };
}

/** Describes this process in human-readable form. */
export function thisProgram(): { pid: number; threadId: number; hostname: string; program: string } {
  return {
    pid: process.pid,
    threadId,
    hostname: hostname(),
    program: basename(process.argv[1] ?? process.title),
  };
}

/** Whether the process is still running. The start time reveals if another process has reused its pid. */
export function isAlive({ pid, startTime, boot }: ProcessIdentity): boolean {
  try {
    process.kill(pid, 0);
  } catch (cause) {
    // EPERM: the process exists, but belongs to another user.
    if ((cause as NodeJS.ErrnoException).code !== 'EPERM') return false;
  }
  if (isZombie(pid)) return false;
  const now = startTimeOf(pid);
  if (now === '' || startTime === '') return true;
  return now === startTime && boot === bootId();
}

/**
 * Like isAlive(), but also detects a reused pid on systems without /proc, by running `ps`. `seenMs` is a wall clock
 * time at which the process was known to be running. If `ps` reports a later start time, the pid was reused.
 */
export async function runStateOf(
  identity: ProcessIdentity,
  seenMs: number,
): Promise<'running' | 'stopped' | 'ended'> {
  if (!isAlive(identity)) return 'ended';
  if (identity.startTime !== '' || process.platform === 'win32') return 'running';
  const { execFile } = process.getBuiltinModule('node:child_process');
  const args = ['-o', 'stat=', '-o', 'lstart=', '-p', String(identity.pid)];
  const options = { env: { LC_ALL: 'C', TZ: 'UTC' }, timeout: PS_TIMEOUT_MS };
  const output = await new Promise<string>((resolve) => {
    execFile('/bin/ps', args, options, (_, text) => resolve(text));
  });
  const [state, ...started] = output.trim().split(/\s+/);
  const isLater = Date.parse(`${started.join(' ')} UTC`) > seenMs + TIME_TOLERANCE_MS;
  if (isLater || state.startsWith('Z')) return 'ended';
  return state.startsWith('T') ? 'stopped' : 'running';
}

function processNamespace(): string {
  try {
    return process.platform === 'linux' ? readlinkSync('/proc/self/ns/pid') : '';
  } catch {
    return '';
  }
}

/**
 * Whether the process is a zombie: it has exited, but keeps its pid until its parent reaps it, which some parents never
 * do. Linux reports the state Z even while some threads still run, so the thread count (field 20) is checked too.
 */
function isZombie(pid: number): boolean {
  const fields = statOf(pid);
  return fields[0] === 'Z' && Number(fields[17]) <= 1;
}

/** Returns when the process started, counted from the boot (field 22 of /proc/PID/stat), or '' if that is unknown. */
function startTimeOf(pid: number): string {
  return statOf(pid)[19] ?? '';
}

/**
 * Returns the fields of /proc/PID/stat, starting with field 3. Field 2 is a name in parentheses that may contain any
 * character, so it cannot be split. Returns [''] if the process has ended, or if the system is not Linux.
 */
export function statOf(pid: number | 'thread-self'): string[] {
  const stat = readSystem(`/proc/${pid}/stat`);
  return stat.slice(stat.lastIndexOf(')') + 2).split(' ');
}

export function bootId(): string {
  return readSystem('/proc/sys/kernel/random/boot_id').trim();
}

function readSystem(path: string): string {
  if (process.platform !== 'linux') return '';
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return '';
  }
}

/** Returns a name that all threads of this process share. */
export function processName(): string {
  return `${process.pid}@${hostname().slice(0, 200)}`;
}
