// Rules for imports: their direction between folders, no circles, and their extensions.
import { isBuiltin } from 'node:module';
import { type SourceTree, type Violation, violation } from './tree.ts';

/** What most folders may import. `base` stands for the files directly in src: types, errors, limits, options. */
const BASE_MODULES = ['native-free', 'base', 'core', 'wire', 'log', 'platform', 'security'];

/**
 * The folders of src/, and what each may import besides itself. broker, coordinator and client run on
 * different threads: they never import each other, and communicate through shared.
 */
const MAY_IMPORT: Readonly<Record<string, readonly string[]>> = {
  'native-free': [],
  base: ['native-free'],
  core: ['base', 'native-free'],
  wire: ['base', 'native-free'],
  security: ['base'],
  log: ['core', 'base', 'native-free'],
  platform: ['log', 'core', 'base', 'native-free'],
  shared: BASE_MODULES,
  pool: [...BASE_MODULES, 'shared'],
  api: [...BASE_MODULES, 'shared'],
  broker: [...BASE_MODULES, 'shared', 'pool', 'api'],
  'data-directory': [...BASE_MODULES, 'shared'],
  coordinator: [...BASE_MODULES, 'shared', 'pool', 'data-directory'],
  client: [...BASE_MODULES, 'shared'],
  cluster: [...BASE_MODULES, 'shared', 'data-directory', 'coordinator', 'client'],
  index: [...BASE_MODULES, 'shared', 'client', 'cluster'],
  'test-kit': [...BASE_MODULES, 'client', 'cluster'],
  cli: [...BASE_MODULES, 'shared', 'data-directory', 'client', 'cluster', 'index'],
};

/** The folder of a file, or undefined for bench and test, which may import everything. */
function folderOf(path: string): string | undefined {
  if (path === 'src/index.ts') return 'index';
  const [top, folder, ...below] = path.split('/');
  if (top === 'native-free') return top;
  if (top !== 'src') return undefined;
  return below.length === 0 ? 'base' : folder;
}

export function importDirections(tree: SourceTree): Violation[] {
  const found: Violation[] = [];
  for (const file of tree.files.values()) {
    const folder = folderOf(file.path);
    if (folder === undefined) continue;
    const allowed = MAY_IMPORT[folder];
    if (allowed === undefined) {
      found.push(
        violation(file, 1, `unknown folder "${folder}"; the folders are listed in test/tidy/imports.ts`),
      );
      continue;
    }
    for (const { specifier, target, line } of file.references) {
      if (folder === 'native-free' && !specifier.startsWith('.') && !isNodeModule(specifier)) {
        found.push(violation(file, line, `native-free is self-contained and may not import ${specifier}`));
      }
      if (target === undefined || isThreadStart(specifier)) continue;
      const targetFolder = folderOf(target) ?? target.slice(0, target.indexOf('/'));
      if (targetFolder !== folder && !allowed.includes(targetFolder)) {
        found.push(violation(file, line, `${folder} may not import ${targetFolder} (${target})`));
      }
    }
  }
  return found;
}

/** Naming the script of a thread loads nothing into this one. */
function isThreadStart(specifier: string): boolean {
  return specifier.endsWith('.js');
}

function isNodeModule(specifier: string): boolean {
  return specifier.startsWith('node:') && isBuiltin(specifier);
}

export function importExtensions(tree: SourceTree): Violation[] {
  const found: Violation[] = [];
  for (const file of tree.files.values()) {
    for (const { specifier, kind, line } of file.references) {
      const relative = specifier.startsWith('.');
      if (relative && kind !== 'later' && !specifier.endsWith('.ts')) {
        found.push(violation(file, line, `the import of ${specifier} lacks the extension .ts`));
      }
      if (!relative && !specifier.startsWith('node:') && isBuiltin(specifier)) {
        found.push(violation(file, line, `the import of ${specifier} lacks the prefix node:`));
      }
    }
  }
  return found;
}

/** Files that load each other in a circle may see each other half loaded. Types are gone by then, and may be in a circle. */
export function importCircles(tree: SourceTree): Violation[] {
  const found: Violation[] = [];
  const finished = new Set<string>();
  const trail: string[] = [];
  const follow = (path: string): void => {
    const start = trail.indexOf(path);
    if (start >= 0) {
      found.push(`${path}:1: imports itself: ${[...trail.slice(start), path].join(' -> ')}`);
      return;
    }
    if (finished.has(path)) return;
    trail.push(path);
    for (const { target, kind, typeOnly } of tree.files.get(path)?.references ?? []) {
      if (target !== undefined && kind !== 'later' && !typeOnly) follow(target);
    }
    trail.pop();
    finished.add(path);
  };
  for (const path of tree.files.keys()) follow(path);
  return found;
}
