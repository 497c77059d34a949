// Runs in the threads of a pool: calls the function that a module of the user exports, for one job at a time.
import { inspect } from 'node:util';
import { moduleErrorLocation } from '../../engine/platform/module-error.ts';
import type { ModuleJob } from './types.ts';

interface ModuleTask {
  /** The URL of the module. */
  readonly module: string;
  /** If there is no job, the module is only loaded. */
  readonly job?: ModuleJob;
}

/** What a handler has returned or thrown, so that it can be copied to another thread. */
export type ModuleOutcome =
  | { readonly result: unknown }
  /** The handler has returned something that cannot be copied. */
  | { readonly notCopied: string }
  /** Copies of errors lose their names. */
  | { readonly error: unknown; readonly name: string | undefined };

export async function handle({ module, job }: ModuleTask): Promise<ModuleOutcome> {
  const { default: handler } = (await load(module)) as { default: unknown };
  if (typeof handler !== 'function')
    throw new TypeError(
      `${module} has no function as its default export, such as: export default async (job) => {}`,
    );
  if (job === undefined) return { result: undefined };
  try {
    const result = await handler(job);
    return canBeCopied(result) ? { result } : { notCopied: inspect(result, { depth: 0 }) };
  } catch (error) {
    if (!(error instanceof Error))
      return { error: canBeCopied(error) ? error : inspect(error), name: undefined };
    return { error: canBeCopied(error) ? error : new Error(error.message), name: error.name };
  }
}

function canBeCopied(value: unknown): boolean {
  try {
    structuredClone(value);
    return true;
  } catch {
    return false;
  }
}

async function load(module: string): Promise<unknown> {
  try {
    return await import(module);
  } catch (error) {
    const place = error instanceof Error ? moduleErrorLocation(error, module) : undefined;
    if (place !== undefined) (error as Error).message += ` (${place})`;
    throw error;
  }
}
