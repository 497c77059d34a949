import { writeFileSync } from 'node:fs';
import { Command } from 'commander';
import { savedReport, UsageError } from '../options.ts';
import {
  figuresOf,
  publishedFiles,
  ROOT,
  rejectionOf,
  rowsFromOtherMachines,
  SAVED_RUN,
  savedDefaultRuns,
} from './publish.ts';
import { jsonOf } from './report.ts';

const { args } = new Command('npm run bench -- publish')
  .description('Saves runs in the project, and renders the chart and the tables of the READMEs from them.')
  .argument('[files...]', 'the run.json of --all --peers, of five default runs, or both')
  .parse();
const reports = args.map((path) => savedReport(path));
if (new Set(reports.map(jsonOf)).size < reports.length) throw new UsageError('The same run is named twice.');
const defaults = reports.filter(({ command }) => command === 'npm run bench');
const others = reports.filter((report) => !defaults.includes(report));
if (others.length > 1 || ![0, 5].includes(defaults.length))
  throw new UsageError('Name one run of --all --peers, five default runs, or both.');
const full = others[0] ?? savedReport(new URL(SAVED_RUN, ROOT));
for (const report of [full, ...defaults]) {
  const rejection = rejectionOf(report, report === full ? { all: true, peers: true } : {});
  if (rejection !== undefined)
    throw new UsageError(`${args[reports.indexOf(report)] ?? SAVED_RUN}: ${rejection}`);
}
const ranges =
  defaults.length === 0
    ? savedDefaultRuns()
    : { machine: defaults[0].machine, runs: defaults.map(figuresOf) };
// README.md names one machine for its whole table.
if (defaults.some(({ machine }) => machine !== ranges.machine))
  throw new UsageError('The default runs are from different machines. Measure all five on one machine.');
const foreign = rowsFromOtherMachines(full, ranges.machine);
if (foreign.length > 0)
  throw new UsageError(
    `The default runs are from ${ranges.machine}, but rows of the full run are not. Measure those rows on that machine: --redo FILE --only ${foreign.join(',')}`,
  );
for (const [file, text] of publishedFiles(full, ranges)) {
  writeFileSync(new URL(file, ROOT), text);
  console.log(`wrote ${file}`);
}
