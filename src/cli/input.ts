// Sends the lines of stdin as records or jobs. After a failure or Ctrl-C, it reports which lines were written.
import { fstatSync } from 'node:fs';
import { NotWrittenError } from '../engine/client/delivery-errors.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import { abortable } from '../engine/platform/timers.ts';
import { CommandError, ExitCode, exitCodeOf } from './command-line.ts';
import { StopSignals } from './stop-signals.ts';

const NEWLINE = 10;
/**
 * The maximum number of lines in a batch. Only one batch is in flight at a time, so this also limits how many later
 * lines can still be written after a line fails.
 */
const MAX_BATCH_LINES = 10_000;
/**
 * A line that is longer than this becomes the last line of its batch. If a broker then rejects the line as too large,
 * no later line has been sent.
 */
const LONG_LINE_BYTES = 64 << 10;
/** How long to wait after Ctrl-C for the lines in flight. */
const STOP_TIMEOUT_MS = 2_000;

const OUTCOMES = ['written', 'possibly written', 'not written'] as const;
type Outcome = (typeof OUTCOMES)[number];

interface LineWriter<Result> {
  /** Sends one line. Throws if the line is invalid. Returns undefined if the line is skipped. */
  write(line: Buffer): Promise<Result> | undefined;
  /** Whether a line may be stored although its write has failed with this error. */
  mayBeWritten(error: TidemarkError): boolean;
  /** Called after each batch with the results of its successful writes, in the order of the lines. */
  onWritten(results: Result[]): Promise<unknown>;
  /** Ends the writes that are still in flight, so that closing the client does not wait for them. */
  abandon(error: TidemarkError): void;
}

export async function writeLines<Result>(writer: LineWriter<Result>): Promise<void> {
  // Without this check, `< directory` would succeed silently, because Node.js reads a directory as an empty input.
  if (fstatSync(0).isDirectory()) throw new CommandError('The input is a directory.');
  const interrupted = new CommandError('Interrupted.', ExitCode.FAILED);
  const timeout = new AbortController();
  const signals = new StopSignals(() => {
    process.stdin.destroy(interrupted);
    setTimeout(() => timeout.abort(interrupted), STOP_TIMEOUT_MS).unref();
  });
  /** The line number at which the current batch starts. All earlier lines were written. */
  let first = 1;
  let outcomes: Outcome[] = [];
  try {
    for await (const lines of batchesOf(process.stdin)) {
      if (signals.isRequested) throw interrupted;
      const results: Result[] = [];
      const errors: Error[] = [];
      const writes = lines.map(async (line, n) => {
        if (errors.length > 0) return;
        let written: Promise<Result> | undefined;
        try {
          outcomes[n] = 'possibly written';
          written = writer.write(line);
          if (written !== undefined) results[n] = await written;
          outcomes[n] = 'written';
        } catch (error) {
          errors[n] = error as Error;
          if (written === undefined || !writer.mayBeWritten(error as TidemarkError))
            outcomes[n] = 'not written';
        }
      });
      await abortable(Promise.all(writes), timeout.signal).catch(() => undefined);
      await abortable(writer.onWritten(Object.values(results)), timeout.signal);
      timeout.signal.throwIfAborted();
      const failed = errors.findIndex(Boolean);
      if (failed !== -1) throw lineError(first + failed, errors[failed]);
      first += lines.length;
      outcomes = [];
    }
  } catch (error) {
    if (timeout.signal.aborted) writer.abandon(new TidemarkError('CLOSED', interrupted.message));
    const lines = [(error as Error).message, ...reportOf(first, outcomes)];
    throw new CommandError(lines.join('\n'), exitCodeOf(error as Error));
  } finally {
    signals.dispose();
  }
}

function lineError(number: number, error: Error): CommandError {
  const reason = error instanceof NotWrittenError ? error.reason : error.message;
  return new CommandError(`Line ${number} has failed: ${reason}`, exitCodeOf(error));
}

/** Returns the report of which input lines had which outcome, such as "Lines written: 1-213,215". */
function reportOf(first: number, outcomes: readonly Outcome[]): string[] {
  const runs: { outcome: Outcome; from: number }[] = first > 1 ? [{ outcome: 'written', from: 1 }] : [];
  for (const [n, outcome] of [...outcomes, 'not written' as const].entries())
    if (runs.at(-1)?.outcome !== outcome) runs.push({ outcome, from: first + n });
  return OUTCOMES.map((listed) => {
    const ranges = runs.flatMap(({ outcome, from }, n) => {
      const to = n + 1 < runs.length ? runs[n + 1].from - 1 : 'end';
      return outcome === listed ? [from === to ? from : `${from}-${to}`] : [];
    });
    return `Lines ${listed}: ${ranges.join() || 'none'}`;
  });
}

/** Splits the input into lines, and yields them in batches as they arrive. Removes each `\n`, but keeps a `\r`. */
async function* batchesOf(input: AsyncIterable<Buffer>): AsyncGenerator<Buffer[], void, undefined> {
  let rest: Buffer[] = [];
  for await (const chunk of input) {
    const lines: Buffer[] = [];
    let from = 0;
    for (let end = chunk.indexOf(NEWLINE); end !== -1; end = chunk.indexOf(NEWLINE, from)) {
      const line = Buffer.concat([...rest, chunk.subarray(from, end)]);
      if (lines.push(line) === MAX_BATCH_LINES || line.length > LONG_LINE_BYTES) yield lines.splice(0);
      rest = [];
      from = end + 1;
    }
    if (from < chunk.length) rest.push(chunk.subarray(from));
    if (lines.length > 0) yield lines;
  }
  if (rest.length > 0) yield [Buffer.concat(rest)];
}
