// Rejects two mistakes in applications of Next.js that would otherwise go unnoticed until they have done harm.
import { sep } from 'node:path';
import { TidemarkError } from './errors.ts';

/**
 * Throws if a path is inside .next, which `next build` deletes. That happens easily: a standalone server changes its
 * working directory to .next/standalone, so relative paths resolve there.
 */
export function requireOutsideNextOutput(what: string, absolute: string): void {
  if (!absolute.split(sep).includes('.next')) return;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `${what} is ${absolute}, but \`next build\` deletes everything in .next. Use an absolute path outside it.`,
  );
}

/**
 * Throws during `next build`. The build imports every route, so a handler that a route starts would do real work with
 * code that is not deployed yet.
 */
export function requireOutsideNextBuild(what: string): void {
  if (process.env.NEXT_PHASE !== 'phase-production-build') return;
  throw new TidemarkError(
    'UNSUPPORTED',
    `${what} cannot start during \`next build\`, because it would run code that is not deployed yet. Start it from register() in instrumentation.js, not in a module that a route or page imports.`,
  );
}
