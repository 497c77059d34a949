// Rules for imports: their direction between folders, no circles, and their extensions.
import { isBuiltin } from 'node:module';
import { type SourceTree, type Violation, violation } from './tree.ts';

/** Imports against the rules that are still to be removed. This list may only shrink. */
const UPWARD_IMPORTS: readonly string[] = [
];

const TO_GROUPS = ['engine', 'rpc', 'transactions', 'groups'];
const FEATURES = [...TO_GROUPS, 'queue', 'kafka', 'monitor', 'console'];

/** The subjects of src/, and what each may import besides itself and native-free. */
const SUBJECTS: Readonly<Record<string, readonly string[]>> = {
  engine: [],
  rpc: ['engine'],
  transactions: ['engine', 'rpc'],
  groups: ['engine', 'rpc', 'transactions'],
  queue: TO_GROUPS,
  kafka: TO_GROUPS,
  monitor: ['engine'],
  console: ['engine', 'queue', 'kafka', 'monitor'],
  cluster: FEATURES,
  'index.ts': [...FEATURES, 'cluster'],
  'test-kit': [...FEATURES, 'cluster'],
  cli: [...FEATURES, 'cluster', 'index.ts'],
};

/** The layers of the engine. Each may import those before it, unless they run on another thread. */
const LAYERS = [
  'common',
  'core',
  'log',
  'platform',
  'shared',
  'pool',
  'data-directory',
  'coordinator',
  'broker',
  'client',
];

/** The second-level folders whose code runs on one kind of thread only. */
const THREADS: Readonly<Record<string, string>> = {
  broker: 'broker',
  client: 'caller',
  coordinator: 'main',
  main: 'main',
};

function mayImport(path: string, target: string): boolean {
  const [top, subject, folder] = path.split('/');
  const [targetTop, targetSubject, targetFolder] = target.split('/');
  if (targetTop === 'native-free') return true;
  if (top === 'native-free' || targetTop !== 'src') return false;
  if (subject !== targetSubject && !SUBJECTS[subject]?.includes(targetSubject)) return false;
  if (folder in THREADS && targetFolder in THREADS) return THREADS[folder] === THREADS[targetFolder];
  if (path === 'src/engine/open-session.ts') return targetFolder !== 'broker';
  if (target === 'src/engine/open-session.ts') return subject !== 'engine';
  if (subject === 'engine') return LAYERS.indexOf(targetFolder) <= LAYERS.indexOf(folder);
  return !(['core', 'protocol'].includes(folder) && targetFolder in THREADS);
}

export function importDirections(tree: SourceTree): Violation[] {
  const found: Violation[] = [];
  for (const file of tree.files.values()) {
    if (!/^(src|native-free)\//.test(file.path)) continue;
    for (const { specifier, target, line } of file.references) {
      if (file.path.startsWith('native-free') && !specifier.startsWith('.') && !isNodeModule(specifier))
        found.push(violation(file, line, `native-free is self-contained and may not import ${specifier}`));
      if (target === undefined || isThreadStart(specifier) || mayImport(file.path, target)) continue;
      if (!UPWARD_IMPORTS.includes(`${file.path} ${target}`))
        found.push(violation(file, line, `may not import ${target}`));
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
