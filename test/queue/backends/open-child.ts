// Tries to open queues on BullMQ, prints their errors, and must then end by itself.
import Module from 'node:module';
import { inspect } from 'node:util';
import { openQueue, type TidemarkError } from '../../../src/index.ts';
import { bullmq } from '../../../src/queue/backends/bullmq/index.ts';
import type { Opening } from './open-failures.ts';

const loader = Module as unknown as { _load(specifier: string, ...others: unknown[]): unknown };
const load = loader._load;

for (const { name = 'q', backend, options, missing, version } of JSON.parse(process.argv[2]) as Opening[]) {
  loader._load = (specifier, ...others) => {
    if (specifier.split('/')[0] === missing) return load('a package that is not installed', ...others);
    return version && specifier === 'bullmq/package.json' ? { version } : load(specifier, ...others);
  };
  try {
    await (await openQueue(name, { backend: bullmq(backend as never), ...options })).close();
    console.log('{}');
  } catch (error) {
    const { code, message } = error as TidemarkError;
    console.log(JSON.stringify({ code, message, all: inspect(error, { depth: null, showHidden: true }) }));
  }
}
