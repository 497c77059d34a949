import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { packageFile } from '../engine/common/package-files.ts';

interface Page {
  readonly html: string;
  /** Differs for each version of the page. */
  readonly id: string;
  readonly headers: Readonly<Record<string, string>>;
}

/**
 * Loads the web console, which `src/build/build.mjs` makes from the files in page/. Browsers run no other script and
 * load nothing else.
 */
export function loadPage(): Page {
  const html = readFileSync(packageFile('./page.html'), 'utf8');
  const hashOf = (element: string): string => {
    const [, content = ''] = new RegExp(`<${element}[^>]*>([^]*?)</${element}>`).exec(html) ?? [];
    return `'sha256-${createHash('sha256').update(content).digest('base64')}'`;
  };
  const policy = [
    "default-src 'none'",
    `script-src ${hashOf('script')}`,
    `style-src ${hashOf('style')}`,
    "connect-src 'self'",
    'img-src data:',
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    // This keeps text from records from becoming markup.
    "require-trusted-types-for 'script'",
    "trusted-types 'none'",
  ];
  return { html, id: hashOf('script'), headers: { 'content-security-policy': policy.join('; ') } };
}
