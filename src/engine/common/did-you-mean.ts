/** The Levenshtein distance. */
function editDistance(from: string, to: string): number {
  let previous = Array.from({ length: to.length + 1 }, (_, column) => column);
  for (let row = 1; row <= from.length; row++) {
    const current = [row];
    for (let column = 1; column <= to.length; column++) {
      const change = previous[column - 1] + (from[row - 1] === to[column - 1] ? 0 : 1);
      current.push(Math.min(change, previous[column] + 1, current[column - 1] + 1));
    }
    previous = current;
  }
  return previous[to.length];
}

/** Returns ` Did you mean 'x'?` for the closest known name, or '' if none is close. */
export function didYouMean(name: string, known: Iterable<string>): string {
  let best = '';
  // The distance must stay below the name's length. Otherwise a short name would be close to any other short name.
  let bestDistance = Math.min(Math.max(2, Math.floor(name.length / 3)) + 1, name.length);
  for (const candidate of known) {
    // Never suggest the name itself. It can be in `known` if a missing group or topic has just been created.
    if (candidate === name) return '';
    // The distance is at least the difference in length, which is much cheaper to compute.
    if (Math.abs(name.length - candidate.length) >= bestDistance) continue;
    const distance = editDistance(name.toLowerCase(), candidate.toLowerCase());
    if (distance < bestDistance) {
      best = candidate;
      bestDistance = distance;
    }
  }
  return best === '' ? '' : ` Did you mean '${best}'?`;
}
