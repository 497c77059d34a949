// Formats figures and tables as text.

/** Rounds to significant digits. A run on a shared machine supports two, and the rates in a ratio get a third. */
export function rounded(value: number, digits = 2): string {
  return value.toLocaleString('en-US', { maximumSignificantDigits: digits });
}

/** The quotient of two figures as they are printed, so that a reader who divides them gets the same. */
export function quotient(one: string, other: string): string {
  const [dividend, divisor] = [one, other].map((text) => Number(text.replaceAll(',', '')));
  return dividend > 0 && divisor > 0 ? ratioText(dividend / divisor) : '';
}

export function ratioText(ratio: number): string {
  return ratio.toLocaleString('en-US', { minimumSignificantDigits: 2, maximumSignificantDigits: 2 });
}

/** The lowest and the highest of some figures, or one figure if both are printed alike. */
export function rangeText(values: readonly number[], digits?: number): string {
  return [...new Set([Math.min(...values), Math.max(...values)].map((value) => rounded(value, digits)))].join(
    '–',
  );
}

export function percent(share: number): string {
  return `${Math.round(share * 100)} %`;
}

/** Aligns the columns of a table: those with figures on the right, and the others on the left. */
export function aligned(rows: readonly (readonly string[])[]): string[] {
  const columns = rows[0].map((_, column) => {
    const cells = rows.map((row) => row[column]);
    const isFigures = cells.slice(1).every((cell) => /^[\d.,–]*$/.test(cell));
    return { width: Math.max(...cells.map(({ length }) => length)), isFigures };
  });
  return rows.map((row) =>
    columns
      .map(({ width, isFigures }, column) => row[column][isFigures ? 'padStart' : 'padEnd'](width))
      .join('  ')
      .trimEnd(),
  );
}
