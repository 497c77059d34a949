// Opening a queue on BullMQ must fail with a clear error that has no password, and leave no handle open.
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import type { ErrorCode } from '../../../src/engine/common/errors.ts';
import { runProgram } from '../../interop/programs.ts';

/** No error may contain the word "hunter", which stays as it is in each encoding. */
export const PASSWORD = 'hunter p@ss:/#?%&é hunter';

export interface Opening {
  readonly name?: string;
  /** The argument of `bullmq`. */
  readonly backend: unknown;
  readonly options?: object;
  /** A package that is not installed. */
  readonly missing?: string;
  /** The version of BullMQ that is installed. */
  readonly version?: string;
}

/** Without a code, the queue must open. */
export type Case = readonly [Opening, ErrorCode?, RegExp?];

export function runOpenings(openings: readonly Opening[]): ReturnType<typeof runProgram> {
  const child = fileURLToPath(new URL('./open-child.js', import.meta.url));
  return runProgram(process.execPath, [child, JSON.stringify(openings)], 50_000);
}

export async function assertOpenings(cases: readonly Case[]): Promise<void> {
  const { code, output, errors } = await runOpenings(cases.map(([opening]) => opening));
  assert.equal([code, errors], [0, '']);
  const lines = output.trim().split('\n');
  for (const [index, [opening, expected, rule = /^/]] of cases.entries()) {
    const { code, message = '', all = '' } = JSON.parse(lines[index]);
    assert.is(code, expected, `${JSON.stringify(opening)}: ${all}`);
    assert.match(message, rule);
    assert.not.match(all, 'hunter');
  }
}
