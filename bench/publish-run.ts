import { writeFileSync } from 'node:fs';
import { Command } from 'commander';
import { savedReport, UsageError } from './options.ts';
import { publishedFiles, ROOT, SAVED_RUN } from './publish.ts';
import { GROUP_FAILED, resultOf } from './report.ts';

const [path = new URL(SAVED_RUN, ROOT)] = new Command('npm run bench -- publish')
  .description('Saves a run in the project, and renders the chart and the tables of the READMEs from it.')
  .argument('[file]', `the run.json of a run (default: ${SAVED_RUN})`)
  .parse().args;
const report = savedReport(path);
if (
  report.isPartial ||
  report.isQuick ||
  Object.values(report.skipped).includes(GROUP_FAILED) ||
  report.results.some(({ isVerified }) => !isVerified) ||
  !resultOf(report, 'curve.acksAll')
)
  throw new UsageError('Only a complete run, without --quick and without a failure, can be published.');
for (const [file, text] of publishedFiles(report)) {
  writeFileSync(new URL(file, ROOT), text);
  console.log(`wrote ${file}`);
}
