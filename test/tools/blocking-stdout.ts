/**
 * For a child process that will be killed. If its parent falls behind by a few hundred writes, Node.js keeps further
 * output in memory, where the kill would lose it.
 */
export function makeStdoutBlocking(): void {
  const { _handle } = process.stdout as unknown as { _handle: { setBlocking(isBlocking: boolean): void } };
  _handle.setBlocking(true);
}
