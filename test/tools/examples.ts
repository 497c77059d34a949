// Runs the examples of a Markdown page. Each ```js block is a program, and a ```text block after it its
// expected output.
import { execFile } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { runProgram } from '../interop/programs.ts';

const LIMIT_MS = 30_000;
const FENCE = '```';
const COMPILER_OPTIONS = {
  target: 'es2023',
  module: 'nodenext',
  types: ['node'],
  strict: true,
  skipLibCheck: true,
  // NestJS projects have these three.
  isolatedModules: true,
  experimentalDecorators: true,
  emitDecoratorMetadata: true,
};

/** Inside the package, so that the programs can import it by its name. */
const dist = fileURLToPath(new URL('../../', import.meta.url));

const DOCS = join(dist, '../src/docs');

/** Reads a page by its path in src/docs. */
export function readPage(path: string): string {
  return readFileSync(join(DOCS, path), 'utf8');
}

/** The paths of all pages in src/docs, at any depth. */
export function listPages(): string[] {
  return readdirSync(DOCS, { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.md'))
    .map((path) => path.replaceAll(sep, '/'))
    .sort();
}

interface Example {
  readonly program: string;
  /** Undefined if the page does not show it. */
  readonly output: string | undefined;
}

export function examplesOf(
  page: string,
  language: 'js' | 'ts' | 'sh' | 'java' | 'python' | 'go' = 'js',
): Example[] {
  const blocks = page.matchAll(
    new RegExp(`^${FENCE}${language}\\n(.*?)^${FENCE}\\n(?:\\n${FENCE}text\\n(.*?)^${FENCE}\\n)?`, 'gms'),
  );
  return Array.from(blocks, ([, program, output]) => ({ program, output }));
}

/** The examples of README.md, which show their output in a comment. */
export function readmeExamples(): Example[] {
  return examplesOf(readPage('../../README.md')).map(({ program }) => {
    const [, printed] = /console\.log\(.*\); \/\/ (.+)\n/.exec(program) ?? [];
    return { program, output: `${printed}\n` };
  });
}

/**
 * Returns a new directory in which programs can import the package, its development dependencies, and the packages
 * that are installed in `project`.
 */
export function exampleDirectory(project?: string): string {
  const directory = mkdtempSync(join(dist, 'example-'));
  if (project !== undefined)
    symlinkSync(join(project, 'node_modules'), join(directory, 'node_modules'), 'junction');
  return directory;
}

/**
 * Type-checks a TypeScript program against the published types, and resolves to it as JavaScript. With the extension
 * 'cts', the program is compiled as in a CommonJS project.
 */
export async function compileExample(
  program: string,
  project?: string,
  extension: 'mts' | 'cts' = 'mts',
): Promise<string> {
  const directory = exampleDirectory(project);
  try {
    writeFileSync(join(directory, `example.${extension}`), program);
    writeFileSync(join(directory, 'tsconfig.json'), JSON.stringify({ compilerOptions: COMPILER_OPTIONS }));
    const tsc = join(dist, '../node_modules/typescript/bin/tsc');
    const { code, output } = await runProgram(process.execPath, [tsc], LIMIT_MS, directory);
    if (code !== 0) throw new Error(`the example does not compile: ${output}`);
    return readFileSync(join(directory, `example.${extension.replace('ts', 'js')}`), 'utf8');
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/**
 * Resolves to the output of the program. Rejects if it fails, writes to stderr or does not end. Without `cwd`, the
 * program runs in a new directory.
 */
export async function runExample(program: string, project?: string, cwd?: string): Promise<string> {
  const directory = exampleDirectory(project);
  try {
    const file = join(directory, 'example.mjs');
    writeFileSync(file, program);
    const options = { cwd: cwd ?? directory, timeout: LIMIT_MS, killSignal: 'SIGKILL' } as const;
    // Node.js 20 warns of the fake timers of node:test.
    const args = ['--disable-warning=ExperimentalWarning', file];
    // KafkaJS passes a negative delay to setTimeout, of which newer versions of Node.js warn.
    if (program.includes("'kafkajs'")) args.unshift('--disable-warning=TimeoutNegativeWarning');
    const { stdout, stderr } = await promisify(execFile)(process.execPath, args, options);
    if (stderr !== '') throw new Error(`the example printed to stderr: ${stderr}`);
    return stdout;
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/** The cells of the table whose first column has this header. */
export function tableOf(page: string, header: string): string[][] {
  const lines = page.split('\n');
  const start = lines.findIndex((line) => line.startsWith(`| ${header} |`));
  if (start === -1) throw new Error(`the page has no table "${header}"`);
  const rows = lines.slice(start + 2);
  const end = rows.findIndex((line) => !line.startsWith('|'));
  return rows.slice(0, end).map((row) =>
    row
      .slice(1, -1)
      .split(/(?<!\\)\|/)
      .map((cell) => cell.trim()),
  );
}

/** Replaces the rows of the table whose first column has this header, in a page of src/docs. */
export function writeTable(path: string, header: string, rows: readonly string[][]): void {
  const page = readPage(path);
  const lines = page.split('\n');
  const start = lines.findIndex((line) => line.startsWith(`| ${header} |`));
  const written = rows.map((cells) => `|${cells.map((cell) => (cell ? ` ${cell} |` : ' |')).join('')}`);
  lines.splice(start + 2, tableOf(page, header).length, ...written);
  writeFileSync(join(DOCS, path), lines.join('\n'));
}

/** The names that begin a code span in this cell. */
export function namesInCell(cell: string): string[] {
  return Array.from(cell.matchAll(/`(\w+)[^`]*`/g), ([, name]) => name);
}

/** The names in a table's first column. */
export function namesIn(page: string, header: string): string[] {
  return tableOf(page, header).flatMap(([cell]) => namesInCell(cell));
}
