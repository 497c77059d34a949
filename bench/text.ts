// How results are written: for the terminal, the page and the READMEs.

/** Two digits are as much as a run on a shared machine can tell. */
export function rounded(value: number): string {
  return value.toLocaleString('en-US', { maximumSignificantDigits: 2 });
}

export function percent(share: number): string {
  return `${Math.round(share * 100)} %`;
}

/** Aligns the columns of a table: those with figures on the right, and the others on the left. */
export function aligned(rows: readonly (readonly string[])[]): string[] {
  const columns = rows[0].map((_, column) => {
    const cells = rows.map((row) => row[column]);
    const isFigures = cells.slice(1).every((cell) => /^([\d.,]*|not reached)$/.test(cell));
    return { width: Math.max(...cells.map(({ length }) => length)), isFigures };
  });
  return rows.map((row) =>
    columns
      .map(({ width, isFigures }, column) => row[column][isFigures ? 'padStart' : 'padEnd'](width))
      .join('  ')
      .trimEnd(),
  );
}
