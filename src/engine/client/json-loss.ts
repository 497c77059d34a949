// Detects data that JSON.stringify() drops without an error.

/** Throws a TypeError for a promise, which JSON would silently turn into {}. */
export function notPromise<T>(value: T): T {
  if (typeof (value as PromiseLike<unknown> | undefined)?.then !== 'function') return value;
  throw new TypeError('it is a promise, so await it first');
}

const JSON_HINTS: Readonly<Record<string, string>> = {
  Map: 'Use Object.fromEntries(map)',
  Set: 'Use an array',
  Error: 'Use its message',
  Promise: 'Await it first',
};

/**
 * Called when JSON.stringify() loses data by turning a built-in object, such as a Map, into {}. `problem` names the
 * field and says what to do instead. It has no full stop at its end.
 */
export type OnJsonDataLoss = (problem: string) => void;

export const rejectJsonDataLoss: OnJsonDataLoss = (problem) => {
  throw new TypeError(problem);
};

/**
 * Checks whether anything was lost when `data` was encoded as `json`. Calls `onJsonDataLoss` for the first built-in
 * object, such as a Map, that became {}. Returns `json` unchanged.
 */
export function checkJson(name: string, data: unknown, json: string, onJsonDataLoss: OnJsonDataLoss): string {
  const lost = json.includes('{}') ? findLostObject(data, '') : undefined;
  if (lost !== undefined) {
    const hint = JSON_HINTS[lost.type] ?? 'Use a plain object or a string';
    onJsonDataLoss(`JSON turns the ${lost.type} at ${name}${lost.path} into {}. ${hint}`);
  }
  return json;
}

/**
 * Visits the values that JSON.stringify() visits. A replacer would do that too, but is several times slower, and this
 * runs for every record that contains an empty object. `key` is the name of `data` in its parent.
 */
function findLostObject(data: unknown, key: string): { type: string; path: string } | undefined {
  if (typeof data !== 'object' || data === null) return undefined;
  const value = 'toJSON' in data && typeof data.toJSON === 'function' ? data.toJSON(key) : data;
  if (typeof value !== 'object' || value === null) return undefined;
  const isArray = Array.isArray(value);
  const tag = Object.prototype.toString.call(value);
  if (!isArray && tag !== '[object Object]' && JSON.stringify(value) === '{}')
    return { type: tag.slice('[object '.length, -1), path: '' };
  for (const field of isArray ? value.keys() : Object.keys(value)) {
    const lost = findLostObject(value[field], `${field}`);
    if (lost !== undefined)
      return { type: lost.type, path: (isArray ? `[${field}]` : `.${field}`) + lost.path };
  }
  return undefined;
}
