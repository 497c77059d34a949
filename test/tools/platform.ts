// Tests that need something which not every system has are skipped there, out loud.
import { type Callback, test } from 'uvu';

export const isWindows = process.platform === 'win32';

/** Returns a function that declares tests, or skips them out loud if there is an obstacle. */
export function testUnless(obstacle: string | undefined): (name: string, run: Callback) => void {
  return (name, run) => {
    if (obstacle !== undefined) console.log(`skipped: ${name}: ${obstacle}`);
    (obstacle === undefined ? test : test.skip)(name, run);
  };
}

/** Declares tests that need signals, file modes, symbolic links or the like. `what` names it. */
export function testWithPosix(what: string): ReturnType<typeof testUnless> {
  return testUnless(isWindows ? `Windows has no ${what}` : undefined);
}

export function testWithLinux(what: string): ReturnType<typeof testUnless> {
  return testUnless(process.platform === 'linux' ? undefined : `only Linux has ${what}`);
}

/** Lets this thread take the branches of another system while `run` runs. The kernel stays the same. */
export async function asPlatform(platform: NodeJS.Platform, run: () => Promise<void>): Promise<void> {
  const real = process.platform;
  Object.defineProperty(process, 'platform', { value: platform });
  try {
    await run();
  } finally {
    Object.defineProperty(process, 'platform', { value: real });
  }
}

/** Matches exactly this text. A path cannot go into a regular expression as it is, because of its backslashes. */
export function pattern(text: string): RegExp {
  return new RegExp(text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&'));
}
