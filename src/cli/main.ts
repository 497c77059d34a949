#!/usr/bin/env node
// The `tidemark` command. program.ts lists its subcommands.
import { writeSync } from 'node:fs';
import { constants } from 'node:os';

const STDOUT = 1;
const STDERR = 2;

// PID 1, as in a container, ignores signals that it has no handler for. So one is installed before anything
// else loads. It does nothing once the command has installed its own.
if (process.pid === 1)
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
    process.on(signal, () => {
      if (process.listenerCount(signal) === 1) process.exit(128 + constants.signals[signal]);
    });

const { OutputClosed } = await import('./command-line.ts');
const { runCommandLine } = await import('./program.ts');

/** Writes synchronously. Otherwise a dump to a slow reader would pile up in memory. */
function write(fd: number, text: string): void {
  const bytes = Buffer.from(text);
  for (let at = 0; at < bytes.length; ) {
    try {
      at += writeSync(fd, bytes, at);
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      // A non-blocking pipe is full.
      if (code === 'EAGAIN') continue;
      // EIO: the terminal is gone.
      if (code === 'EPIPE' || code === 'EIO') throw new OutputClosed();
      throw error;
    }
  }
}

const { stdin, stdout, stderr, env } = process;
const isInteractive = stdout.isTTY && stderr.isTTY;

process.exitCode = await runCommandLine(process.argv.slice(2), {
  out: (text) => write(STDOUT, text),
  err: (text) => write(STDERR, text),
  showsProgress: stderr.isTTY,
  hasColors: stdout.isTTY && !env.NO_COLOR && env.TERM !== 'dumb',
  keys: isInteractive && stdin.isTTY ? stdin : undefined,
});
