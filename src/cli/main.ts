#!/usr/bin/env node
// The `tidemark` command. program.ts lists its subcommands.
import { constants } from 'node:os';

// A process with PID 1, as in a container, ignores signals for which it has no handler. So install a handler before
// anything else loads. This handler does nothing while the command has a handler of its own.
if (process.pid === 1)
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
    process.on(signal, () => {
      if (process.listenerCount(signal) === 1) process.exit(128 + constants.signals[signal]);
    });

const { blockingStreams, queuedStreams } = await import('./streams.ts');
const { runCommandLine } = await import('./program.ts');

const { stdin, stdout, stderr, env } = process;
const isInteractive = stdout.isTTY && stderr.isTTY;

process.exitCode = await runCommandLine(process.argv.slice(2), {
  ...(process.argv[2] === 'log' ? blockingStreams() : queuedStreams()),
  showsProgress: stderr.isTTY,
  hasColors: stdout.isTTY && !env.NO_COLOR && env.TERM !== 'dumb',
  keys: isInteractive && stdin.isTTY ? stdin : undefined,
});
