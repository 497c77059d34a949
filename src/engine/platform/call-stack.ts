// Tells which functions wait for a call. AsyncLocalStorage cannot do that for the body of a caller's loop, and on
// Node.js 20 it slows down every promise of the process.

const MAX_FRAMES = 32;

/**
 * Identifies the function that has called `callee`, followed by those that call or await that one. The list is
 * empty if the runtime does not say where functions begin.
 */
export function callersOf(callee: (...args: never[]) => unknown): string[] {
  const { prepareStackTrace, stackTraceLimit } = Error;
  try {
    const holder: { stack?: NodeJS.CallSite[] } = {};
    Error.stackTraceLimit = MAX_FRAMES;
    Error.prepareStackTrace = (_, sites) => sites;
    Error.captureStackTrace(holder, callee);
    return (holder.stack ?? []).map(
      (site) => `${site.getFileName()}:${site.getEnclosingLineNumber()}:${site.getEnclosingColumnNumber()}`,
    );
  } catch {
    return [];
  } finally {
    // Unlike an assignment, this does not throw with --frozen-intrinsics.
    Reflect.set(Error, 'prepareStackTrace', prepareStackTrace);
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit);
  }
}
