import { createHash } from 'node:crypto';
import { cachedText } from '../engine/platform/file-cache.ts';
import { type ConsoleResponse, respond } from './transport.ts';

/**
 * Loads the console's HTML page, which `src/build/build.mjs` bundles from the files in page/. The response has a
 * content security policy that allows only the page's own script and style.
 */
export function loadPage(): { readonly response: ConsoleResponse; readonly version: string } {
  const html = cachedText('./page.html');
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
    // Forbid `innerHTML` and similar APIs, so that the content of a record can never be interpreted as HTML.
    "require-trusted-types-for 'script'",
    "trusted-types 'none'",
  ];
  const response = respond(200, 'text/html; charset=utf-8', html, {
    'content-security-policy': policy.join('; '),
  });
  return { response, version: hashOf('script') };
}
