import { writeFileSync } from 'node:fs';
import { Command } from 'commander';
import { savedReport, UsageError } from '../options.ts';
import { DEFAULT_COMMAND, summariesOf } from './default-runs.ts';
import { publishedFiles, ROOT, savedDefaultRuns, savedLongRun } from './pages.ts';

const { args } = new Command('npm run bench -- publish')
  .description('Saves runs in the project, and renders the chart and the tables of both READMEs from them.')
  .argument(
    '[files...]',
    'the run.json of npm run bench -- --all --peers, those of five default runs, or all six (default: the saved runs)',
  )
  .parse();

const reports = args.map(savedReport);
const defaultRuns = reports.filter(({ command }) => command === DEFAULT_COMMAND);
const longRuns = reports.filter((report) => !defaultRuns.includes(report));
if (longRuns.length > 1)
  throw new UsageError(
    `publish takes one long run, and default runs have no option but --out. Got:\n  ${longRuns.map(({ command }) => command).join('\n  ')}`,
  );

const files = publishedFiles(
  longRuns.at(0) ?? savedLongRun(),
  defaultRuns.length > 0 ? summariesOf(defaultRuns) : savedDefaultRuns(),
);
for (const [path, text] of files) {
  writeFileSync(new URL(path, ROOT), text);
  console.log(`wrote ${path}`);
}
