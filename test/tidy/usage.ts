// Rules against dead code: every file and every exported name must be used.
import * as ast from 'typescript/unstable/ast';
import {
  type ExportedName,
  type SourceFile,
  type SourceTree,
  type Violation,
  violation,
  walk,
} from './tree.ts';

/** Files that are used without an import. */
const STARTED_FROM_OUTSIDE = [
  // Declarations apply to the whole project.
  /\.d\.ts$/,
  // Each of these is like a package of its own.
  /^native-free\/[^/]+(\/index)?\.ts$/,
  /^test\/.*\.test\.ts$/,
  // test/run.ts loads it before a test file.
  /^test\/tools\/by-name\.ts$/,
  // src/build/build.mjs makes one file of the live page.
  /^src\/console\/page\/main\.ts$/,
  // bench/kit/main.ts runs all files of its folder.
  /^bench\/kit\/[^/]+\.ts$/,
];

/**
 * The sources of the files that package.json starts, and those that src/build/build.mjs puts into the package under
 * other names.
 */
export function entriesOf(packageJson: string, build: string): ReadonlySet<string> {
  const started = packageJson.matchAll(/dist\/([\w./-]+)\.js\b/g);
  const packed = build.matchAll(/'([\w./-]+)\.ts'/g);
  return new Set([...started, ...packed].map(([, path]) => `${path}.ts`));
}

export function unreferencedFiles(tree: SourceTree, entries: ReadonlySet<string>): Violation[] {
  const reached = new Map<string, string[]>();
  for (const { path, references } of tree.files.values()) {
    for (const { target } of references) {
      if (target !== undefined && target !== path)
        reached.set(target, [...(reached.get(target) ?? []), path]);
    }
  }
  const found: Violation[] = [];
  for (const file of tree.files.values()) {
    if (entries.has(file.path) || STARTED_FROM_OUTSIDE.some((pattern) => pattern.test(file.path))) continue;
    const from = reached.get(file.path) ?? [];
    if (!from.some((path) => counts(path, file))) {
      found.push(
        violation(file, 1, from.length === 0 ? 'no file imports this one' : 'only tests import this one'),
      );
    }
  }
  return found;
}

/** Tests do not count as users of src, but they do for native-free. */
function counts(user: string, used: SourceFile): boolean {
  return !used.path.startsWith('src/') || !user.startsWith('test/');
}

export function unusedExports(tree: SourceTree, entries: ReadonlySet<string>): Violation[] {
  const users = collectUsers(tree);
  const found: Violation[] = [];
  for (const file of tree.files.values()) {
    if (isPublic(file.path, entries)) continue;
    for (const exported of file.exportedNames) {
      const by = [
        ...(users.get(`${file.path} ${exported.name}`) ?? []),
        ...(users.get(`${file.path} *`) ?? []),
      ];
      if (by.some((path) => counts(path, file)) || isMentionedType(exported, file)) continue;
      // Used in its own file, and exported for a test.
      if (by.length > 0 && mentions(exported.name, file) > 1) continue;
      const fault = by.length === 0 ? 'is used by no other file' : 'is used only by tests';
      found.push(violation(file, exported.line, `the export ${exported.name} ${fault}`));
    }
  }
  return found;
}

/** Modules whose exports are for users, or are loaded by name. */
function isPublic(path: string, entries: ReadonlySet<string>): boolean {
  if (STARTED_FROM_OUTSIDE.some((pattern) => pattern.test(path))) return true;
  return entries.has(path);
}

/** The files that use a name, by `path name`. */
function collectUsers(tree: SourceTree): Map<string, string[]> {
  const users = new Map<string, string[]>();
  for (const { path, references } of tree.files.values()) {
    for (const { target, names } of references) {
      for (const name of target === undefined ? [] : names) {
        const key = `${target} ${name}`;
        users.set(key, [...(users.get(key) ?? []), path]);
      }
    }
  }
  return users;
}

/** A type in the signatures of its own file may be exported, so that callers can name it. */
function isMentionedType({ name, kind }: ExportedName, file: SourceFile): boolean {
  return kind === 'type' && mentions(name, file) > 1;
}

function mentions(name: string, file: SourceFile): number {
  let count = 0;
  walk(file.root, (node) => {
    if (ast.isIdentifier(node) && node.text === name) count += 1;
  });
  return count;
}
