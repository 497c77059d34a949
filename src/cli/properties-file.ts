import { readFileSync } from 'node:fs';
import { InvalidArgumentError } from 'commander';
import { property } from './arguments.ts';

const ESCAPES: Readonly<Record<string, string>> = { t: '\t', n: '\n', r: '\r', f: '\f' };

/** Collects `name=value` pairs, and the contents of properties files. Later values replace earlier ones. */
export function propertyOrFile(
  text: string,
  previous: Readonly<Record<string, string>> = {},
): Record<string, string> {
  if (text.includes('=')) return property(text, previous);
  try {
    return { ...previous, ...parsePropertiesFile(readFileSync(text, 'utf8')) };
  } catch (error) {
    throw new InvalidArgumentError(
      `It must be a name and a value, such as num.partitions=4, or a file such as server.properties: ${(error as Error).message}`,
    );
  }
}

/** Parses the format of java.util.Properties. */
export function parsePropertiesFile(text: string): Record<string, string> {
  const entries: [string, string][] = [];
  const lines = text.split(/\r\n?|\n/).map((line) => line.trimStart());
  for (let n = 0; n < lines.length; n++) {
    let line = lines[n];
    if (/^([#!]|$)/.test(line)) continue;
    while (/(?<!\\)(\\\\)*\\$/.test(line)) line = line.slice(0, -1) + (lines[++n] ?? '');
    const [, name, value] = /^((?:\\.|[^\s=:\\])*)\s*[=:]?\s*(.*)$/s.exec(line) as RegExpExecArray;
    entries.push([unescaped(name), unescaped(value).trimEnd()]);
  }
  return Object.fromEntries(entries);
}

function unescaped(text: string): string {
  return text.replace(/\\(?:u([\da-fA-F]{4})|(.))/g, (_, code: string | undefined, letter: string) =>
    code === undefined ? (ESCAPES[letter] ?? letter) : String.fromCharCode(Number.parseInt(code, 16)),
  );
}
