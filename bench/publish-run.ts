import { writeFileSync } from 'node:fs';
import { Command } from 'commander';
import { savedReport, UsageError } from './options.ts';
import { publishedFiles, ROOT, rejectionOf, SAVED_RUN } from './publish.ts';

const [path = new URL(SAVED_RUN, ROOT)] = new Command('npm run bench -- publish')
  .description('Saves a run in the project, and renders the chart and the tables of the READMEs from it.')
  .argument('[file]', `the run.json of a run (default: ${SAVED_RUN})`)
  .parse().args;
const report = savedReport(path);
const rejection = rejectionOf(report);
if (rejection !== undefined) throw new UsageError(rejection);
for (const [file, text] of publishedFiles(report)) {
  writeFileSync(new URL(file, ROOT), text);
  console.log(`wrote ${file}`);
}
