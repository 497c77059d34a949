import * as assert from 'uvu/assert';
import { STORE_NAMES, testWith } from '../servers.ts';
import type { Backend } from './sites.ts';

const BACKENDS = (process.env.BACKEND ? [process.env.BACKEND] : ['TCP', ...STORE_NAMES]) as Backend[];

/** Runs a check on all backends side by side. The check resolves to its failures. */
export function testBackends(name: string, check: (backend: Backend) => Promise<string[]>): void {
  testWith(...STORE_NAMES.filter((store) => BACKENDS.includes(store)))(name, async () => {
    const failures = (await Promise.all(BACKENDS.map(check))).flat();
    for (const failure of failures) console.log(failure);
    assert.is(failures.length, 0);
  });
}
