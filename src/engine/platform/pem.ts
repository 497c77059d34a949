import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { TidemarkError } from '../common/errors.ts';

/**
 * Recognizes the text of a PEM file. Some tools write other lines before it. If such a text were taken for a
 * path, an error would show it, with its key.
 */
const PEM = /-----BEGIN |\n/;

/** Whether this is the text of a certificate or a key, and not a path. */
export function isPem(pathOrText: string): boolean {
  return PEM.test(pathOrText);
}

/**
 * Returns the text of a certificate or a key. It is given as text, or as the path of a file. `what` names the
 * option in errors.
 */
export function readPem(what: string, pathOrText: unknown): string {
  if (typeof pathOrText !== 'string' || pathOrText === '')
    throw new TidemarkError('INVALID_ARGUMENT', `${what} must be the path of a PEM file, or its text.`);
  if (isPem(pathOrText)) return pathOrText;
  try {
    return readFileSync(pathOrText, 'utf8');
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException;
    const sentence = `${what}: the file ${resolve(pathOrText)} cannot be read (${code}).`;
    throw new TidemarkError('INVALID_ARGUMENT', sentence, { cause });
  }
}
