// Bundles the package's type declarations: the exports of its entry points and everything they refer to. It relies on
// the compiler's output format, in which a statement starts in the first column and its body is indented.
import { readFileSync } from 'node:fs';
import { join, posix } from 'node:path';

/**
 * Matches the start of a top-level statement or doc comment. A comment between the members of a union also starts in
 * the first column, so a comment does not match if the line after it is indented.
 */
const STATEMENT = /^(?=\/\*\*(?:(?!\*\/).)*\*\/\n(?! )|export |import |declare |type |interface )/ms;
const LIST = /^(import|export) (type )?\{((?!.* as )[^}]*)\} from '([^']+)';\n$/;
const DECLARATION =
  /^(export )?((?:declare )?(?:abstract )?(?:class|const|function|interface|type) ([\w$]+).*)$/s;
const VALUE = /^declare (?:abstract )?(?:class|const|function) /;
const COMMENT_OR_STRING = /\/\*\*.*?\*\/|'[^'\n]*'|"[^"\n]*"/gs;

/** Returns the names that a module declares, imports and exports. */
function readModule(directory, path) {
  const names = new Map();
  let comment = '';
  const text = readFileSync(join(directory, path.replace(/\.ts$/, '.d.ts')), 'utf8');
  for (const statement of text.split(STATEMENT)) {
    const list = LIST.exec(statement);
    const declaration = DECLARATION.exec(statement);
    if (list !== null) {
      const [, keyword, listModifier, listed, from] = list;
      for (const [, modifier, name] of listed.matchAll(/(type )?([\w$]+)/g)) {
        const isTypeOnly = (listModifier ?? modifier) !== undefined;
        names.set(name, { name, path, isExported: keyword === 'export', isTypeOnly, from });
      }
    } else if (declaration !== null) {
      const [, exported, code, name] = declaration;
      // A function may have overloads, and a type may share its name with a value.
      const parts = [...(names.get(name)?.parts ?? []), { comment, code }];
      names.set(name, { name, path, isExported: exported !== undefined, parts });
    } else if (!statement.startsWith('/**') && statement !== 'export {};\n') {
      throw new Error(`src/build/public-types.mjs cannot read this statement in ${path}: ${statement}`);
    }
    comment = statement.startsWith('/**') ? statement : '';
  }
  return names;
}

/**
 * Returns the identifiers that may refer to other declarations: capitalized names, names after `typeof`, and computed
 * keys.
 */
function namesIn({ parts }) {
  const code = parts.map((part) => part.code.replace(COMMENT_OR_STRING, '')).join('');
  return code.match(/\b[A-Z][\w$]*|(?<=\btypeof )[\w$]+|(?<=\[)[\w$]+(?=\])/g) ?? [];
}

/** Returns the text of a declaration file. `typeOnly` lists the names that are exported with `export type`. */
function textOf(imported, exported, typeOnly, internal) {
  const declare = (keyword, { parts }) =>
    parts.map(({ comment, code }) => `${comment}${keyword}${code}`).join('');
  // Declare a type-only class first and export its type separately. `export declare class` would tell the compiler that
  // the module also exports the class at run time.
  const declareExport = (found) =>
    typeOnly.includes(found.name) && found.parts.some(({ code }) => VALUE.test(code))
      ? `${declare('', found)}export type { ${found.name} };\n`
      : declare('export ', found);
  const imports = [...imported].map(
    ([from, names]) => `import { ${[...names].sort().join(', ')} } from '${from}';\n`,
  );
  return [
    imports.join(''),
    ...exported.map(declareExport),
    ...(internal.length > 0 ? ['// Not exported: what the types above refer to.\n'] : []),
    ...internal.map((found) => declare('', found)),
    'export {};\n',
  ].join('\n');
}

/**
 * Returns [name, text of the declaration file] for each entry point. `entries` maps names to modules, and `directory`
 * holds the compiler's output. If an earlier entry point exports a declaration, later entry points import it from
 * there, because a class that is declared twice would be two distinct types.
 */
export function publicTypes(directory, entries) {
  const modules = new Map();
  const moduleAt = (path) => {
    if (!modules.has(path)) modules.set(path, readModule(directory, path));
    return modules.get(path);
  };
  const find = (path, name) => {
    const found = moduleAt(path).get(name);
    return found?.from?.startsWith('.') ? find(posix.join(posix.dirname(path), found.from), name) : found;
  };

  /** For each declaration that has been exported so far, the module that exports it. */
  const exportedFrom = new Map();
  return Object.entries(entries).map(([entry, path]) => {
    const listed = [...moduleAt(path).values()].filter(({ isExported }) => isExported);
    const exported = listed.map(({ name }) => find(path, name));
    const typeOnly = listed.filter(({ isTypeOnly }) => isTypeOnly).map(({ name }) => name);
    const imported = new Map();
    const declared = new Map();
    // The loop also visits the names that it adds.
    const needed = new Set(exported);
    for (const found of needed) {
      const { name } = found;
      const from = found.from ?? exportedFrom.get(found);
      if (from !== undefined) {
        imported.set(from, (imported.get(from) ?? new Set()).add(name));
        continue;
      }
      if (declared.has(name))
        throw new Error(
          `${name} is declared in ${declared.get(name).path} and in ${found.path}: rename one.`,
        );
      declared.set(name, found);
      for (const word of namesIn(found)) {
        const used = find(found.path, word);
        if (used !== undefined) needed.add(used);
      }
    }
    for (const found of exported) exportedFrom.set(found, `./${entry}.cjs`);
    const internal = [...declared.values()].filter((found) => !exported.includes(found));
    internal.sort((a, b) => (a.name < b.name ? -1 : 1));
    return [entry, textOf(imported, exported, typeOnly, internal)];
  });
}
