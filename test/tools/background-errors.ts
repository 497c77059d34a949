// Tidemark only warns of an error in its background work. In a test that is a bug, so this module turns the warning
// into an unhandled rejection. The runner and the simulator load it.
let expected: string[] | undefined;

process.on('warning', ({ code, cause }: NodeJS.ErrnoException) => {
  if (code !== 'BACKGROUND_FAILED') return;
  if (expected === undefined) void Promise.reject(cause);
  else expected.push((cause as Error).message);
});

/** Returns the messages of the background errors that `act` causes. */
export async function backgroundErrorsDuring(act: () => Promise<void>): Promise<string[]> {
  expected = [];
  try {
    await act();
    await new Promise(setImmediate);
    return expected;
  } finally {
    expected = undefined;
  }
}
