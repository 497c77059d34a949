import { writeFileSync } from 'node:fs';
import { Command } from 'commander';
import { savedReport } from '../options.ts';
import { publishedFiles, ROOT, SAVED_RUN } from './pages.ts';

const { args } = new Command('npm run bench -- publish')
  .description('Saves a run in the project, and renders the chart and the tables of both READMEs from it.')
  .argument('[file]', `the run.json of npm run bench -- --all --peers (default: ${SAVED_RUN})`)
  .parse();

for (const [path, text] of publishedFiles(savedReport(args[0] ?? new URL(SAVED_RUN, ROOT)))) {
  writeFileSync(new URL(path, ROOT), text);
  console.log(`wrote ${path}`);
}
