// Rules for files: the top level, their size, notes about unfinished work, and the lock files.
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join, relative, sep } from 'node:path';

const TOP_LEVEL = [
  'LICENSE',
  'README.md',
  'bench',
  'native-free',
  'package-lock.json',
  'package.json',
  'src',
  'test',
  'tsconfig.json',
];

/** Files of tools and of the examples, which .gitignore lists too. */
const NOT_OURS =
  /^(node_modules|dist|coverage|data|log-data|shop\.db|try\.mjs|\.git)$|\.(tgz|log|cpuprofile)$/;

const MAX_FILE_BYTES = 1_000_000;

export function topLevelNames(names: readonly string[]): string[] {
  return names
    .filter((name) => !NOT_OURS.test(name) && !name.startsWith('.') && !TOP_LEVEL.includes(name))
    .map((name) => `${name}: does not belong at the top level`);
}

/** All files of the project, relative to the root with forward slashes. */
export function listFiles(root: string): string[] {
  const files: string[] = [];
  const list = (directory: string): void => {
    for (const entry of readdirSync(directory, { withFileTypes: true })) {
      if (NOT_OURS.test(entry.name)) continue;
      const path = join(directory, entry.name);
      if (entry.isDirectory()) list(path);
      else files.push(relative(root, path).split(sep).join('/'));
    }
  };
  list(root);
  return files.sort();
}

export function largeFiles(root: string, paths: readonly string[]): string[] {
  return paths
    .map((path) => ({ path, size: statSync(join(root, path)).size }))
    .filter(({ size }) => size > MAX_FILE_BYTES)
    .map(({ path, size }) => `${path}: has ${size} bytes, more than ${MAX_FILE_BYTES}`);
}

/** The brackets keep this file from containing the words itself. */
const LEFTOVERS = /\b(TO[D]O|FIX[M]E|XX[X])\b/;

export function leftoversInText(path: string, text: string): string[] {
  return text.split('\n').flatMap((line, index) => {
    const match = LEFTOVERS.exec(line);
    return match === null
      ? []
      : [`${path}:${index + 1}: ${match[0]}: do it, or write down what is true today`];
  });
}

/** Addresses in a lock file would tie every installation to one registry. Local paths do not. */
export function lockedAddresses(root: string): string[] {
  const locks = listFiles(root).filter((path) => path.endsWith('package-lock.json'));
  return locks.flatMap((path) =>
    readFileSync(join(root, path), 'utf8')
      .split('\n')
      .flatMap((line, i) =>
        /"resolved": "(?!file:)/.test(line) ? [`${path}:${i + 1}: ${line.trim()}`] : [],
      ),
  );
}
