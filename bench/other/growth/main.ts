// npm run bench -- growth: what one machine holds, and what each broker, partition, consumer and client costs.
import { fork } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { Command, CommanderError } from 'commander';
import { didYouMean } from '../../../src/engine/common/did-you-mean.ts';
import type { Point } from './child.ts';
import { DIMENSIONS } from './dimensions.ts';
import { tableOf } from './show.ts';

/** The time limit for one size. The largest sizes take minutes on a slow machine. */
const POINT_LIMIT_MS = 300_000;
const PAGE = 'bench/growth/README.md';

function options(): { readonly only?: string; readonly document?: boolean } | undefined {
  const command = new Command('npm run bench -- growth')
    .description(
      'Measures clusters of growing size: how long they take to start, and how much memory, processor time and speed each size costs. It takes about ten minutes.',
    )
    .option('--only <names>', `measure only these: ${Object.keys(DIMENSIONS).join(', ')}`)
    .option('--document', `also write the tables into ${PAGE}`)
    .exitOverride();
  try {
    return command.parse().opts();
  } catch (error) {
    if (!(error instanceof CommanderError)) throw error;
    process.exitCode = error.exitCode === 0 ? 0 : 2;
    return undefined;
  }
}

/** Measures one size, or says why it could not be reached. */
function measured(name: string, size: number): Promise<Point | string> {
  return new Promise((resolve) => {
    const child = fork(new URL('./child.js', import.meta.url), [name, String(size)], {
      timeout: POINT_LIMIT_MS,
      killSignal: 'SIGKILL',
      stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
    });
    let errors = '';
    child.stderr?.setEncoding('utf8').on('data', (chunk: string) => {
      errors = (errors + chunk).slice(-10_000);
    });
    let point: Point | undefined;
    child.on('message', (message) => {
      point = message as Point;
    });
    child.on('close', (code, signal) => {
      const reason = /^\w*Error.*$/m.exec(errors)?.[0] ?? errors.trim().split('\n').at(-1);
      resolve(point ?? (signal === null ? `exit code ${code}: ${reason}` : `ended by ${signal}`));
    });
  });
}

async function measureAll(names: readonly string[], isDocumented: boolean): Promise<void> {
  for (const name of names) {
    const { what, setting, sizes } = DIMENSIONS[name];
    console.log(`\n${what}: ${setting}`);
    const points: Point[] = [];
    for (const size of sizes) {
      process.stderr.write(`measuring ${size} ${what}\n`);
      const point = await measured(name, size);
      if (typeof point !== 'string') points.push(point);
      else {
        process.exitCode = 1;
        console.log(`${size} ${what} could not be measured: ${point}`);
        break;
      }
    }
    const table = tableOf(what, points);
    console.log(table);
    if (isDocumented && points.length > 1) {
      const old = new RegExp(`^\\| ${what} \\|.*\\n(\\|.*\\n)*`, 'm');
      writeFileSync(
        PAGE,
        readFileSync(PAGE, 'utf8').replace(old, () => `${table}\n`),
      );
    }
  }
}

const chosen = options();
if (chosen !== undefined) {
  const names = chosen.only?.split(',') ?? Object.keys(DIMENSIONS);
  const unknown = names.find((name) => DIMENSIONS[name] === undefined);
  if (unknown === undefined) await measureAll(names, chosen.document === true);
  else {
    console.error(`There is no '${unknown}' to grow.${didYouMean(unknown, Object.keys(DIMENSIONS))}`);
    process.exitCode = 2;
  }
}
