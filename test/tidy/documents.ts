// Documentation names files and links to pages: files are moved and renamed, which breaks such references silently.
import { posix } from 'node:path';

/** Sources that the text names, by as much of their path as it gives. NN-name.ts stands for the files of a folder. */
const SOURCE = /(?<![\w./-])(?![\w./]*NN-)[\w./-]*\w\.ts\b/g;
/** The comment with which an example names its own file. */
const EXAMPLE_FILE = /(?<=^```ts\n\/\/ )\S+/gm;
const LINK = /\]\(([^)\s]+)\)/g;

/** `documents` has the text of each page by its path; `paths` are all files of the project. */
export function deadReferences(documents: ReadonlyMap<string, string>, paths: readonly string[]): string[] {
  const found: string[] = [];
  for (const [page, text] of documents) {
    const files = [...paths, ...(text.match(EXAMPLE_FILE) ?? [])];
    for (const [index, line] of withoutCode(text).split('\n').entries()) {
      const report = (what: string): number => found.push(`${page}:${index + 1}: ${what}`);
      for (const [name] of line.replace(LINK, ']').matchAll(SOURCE)) {
        const tail = posix.normalize(name).replace(/^(\.\.\/)+/, '');
        if (!files.some((path) => path === tail || path.endsWith(`/${tail}`)))
          report(`no file is called ${name}`);
      }
      for (const [, link] of line.matchAll(LINK)) {
        if (!/^[a-z]+:/.test(link) && !leadsSomewhere(link, page, documents, paths))
          report(`${link} leads nowhere`);
      }
    }
  }
  return found;
}

function leadsSomewhere(
  link: string,
  page: string,
  documents: ReadonlyMap<string, string>,
  paths: readonly string[],
): boolean {
  const [file, heading] = link.split('#');
  const target = file === '' ? page : posix.join(posix.dirname(page), file);
  if (heading !== undefined) return headingsOf(documents.get(target) ?? '').includes(heading);
  return paths.some((path) => path === target || path.startsWith(`${target.replace(/\/$/, '')}/`));
}

/** The anchors that headings get when the page is shown. */
function headingsOf(text: string): string[] {
  const titles = [...withoutCode(text).matchAll(/^#+ (.+)$/gm)].map(([, title]) => title);
  return titles.map((title) =>
    title
      .toLowerCase()
      .replace(/[^\w\s-]/g, '')
      .replaceAll(' ', '-'),
  );
}

/** Examples name files of their readers. Their lines stay, so that those behind them keep their numbers. */
function withoutCode(text: string): string {
  return text.replace(/^```[\s\S]*?^```/gm, (code) => code.replace(/[^\n]/g, ''));
}
