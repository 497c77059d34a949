// Routes are stored in the URL's fragment, so the server does not need to know where the console is mounted.

import { useEffect, useState } from 'preact/hooks';

export type Query = Readonly<Record<string, string | undefined>>;

export interface Route {
  readonly path: readonly string[];
  readonly query: Query;
}

export function href(path: readonly string[], query: Query = {}): string {
  const search = new URLSearchParams(
    Object.entries(query).filter((entry): entry is [string, string] => !!entry[1]),
  );
  return `#/${path.map(encodeURIComponent).join('/')}${search.size > 0 ? `?${search}` : ''}`;
}

export function go(path: readonly string[], query?: Query): void {
  location.hash = href(path, query);
}

export function currentRoute(): Route {
  const [path, search] = location.hash.replace(/^#\/?/, '').split('?');
  try {
    return {
      path: path.split('/').filter(Boolean).map(decodeURIComponent),
      query: Object.fromEntries(new URLSearchParams(search)),
    };
  } catch {
    return { path: [path], query: {} };
  }
}

export function useRoute(): Route {
  const [route, setRoute] = useState(currentRoute);
  useEffect(() => {
    const update = (): void => setRoute(currentRoute());
    addEventListener('hashchange', update);
    // The fragment may have changed between the first render and this effect, so read it again.
    update();
    return () => removeEventListener('hashchange', update);
  }, []);
  return route;
}
