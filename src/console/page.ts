import { createHash } from 'node:crypto';
import { keptText } from '../engine/platform/kept-files.ts';
import { type ConsoleResponse, respond } from './transport.ts';

/**
 * Loads the web console, which `src/build/build.mjs` makes from the files in page/. Browsers run no other script and
 * load nothing else.
 */
export function loadPage(): { readonly response: ConsoleResponse; readonly version: string } {
  const html = keptText('./page.html');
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
  const response = respond(200, 'text/html; charset=utf-8', html, {
    'content-security-policy': policy.join('; '),
  });
  return { response, version: hashOf('script') };
}
