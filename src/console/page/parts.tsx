// The building blocks of all views. Preact sets every string as text, so no name or value can become markup.

import { type ComponentChildren, createContext } from 'preact';
import { useContext, useEffect, useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { hasRole, type Role } from '../../cluster/http-roles.ts';
import type { CallError, Overview, Shown } from '../calls.ts';
import { bytes, dateTime, relative } from './format.ts';
import { CONNECTION_ERRORS, type Loaded } from './server.ts';

/** The context of all views: the latest overview, and `notify`, which shows the result of an action to the user. */
export const Shell = createContext<{ overview: Overview; notify(text: string, isError?: boolean): void }>(
  undefined as never,
);

/** The heading of a view. `above` holds the breadcrumb links, and `children` holds the view's action buttons. */
export function Title(props: {
  text: string;
  above?: readonly (readonly [text: string, href: string])[];
  children?: ComponentChildren;
}) {
  const { text, above = [], children } = props;
  const { problems } = useContext(Shell).overview;
  useEffect(() => {
    document.title = `${problems.length > 0 ? `(${problems.length}) ` : ''}${text} · Tidemark`;
  }, [text, problems.length]);
  return (
    <div class="title">
      <div>
        {above.length > 0 && (
          <nav aria-label="Breadcrumb" class="crumbs">
            {above.map(([name, href]) => (
              <a key={href} href={href}>
                {name}
              </a>
            ))}
          </nav>
        )}
        <h1>{text}</h1>
      </div>
      <div class="actions">{children}</div>
    </div>
  );
}

/** Shows the result of a call, or that it is loading or has failed. */
export function Show<T>({
  of: { data, error },
  children,
}: {
  of: Loaded<T>;
  children: (data: T) => ComponentChildren;
}) {
  return (
    <>
      {error && !(error.code in CONNECTION_ERRORS) && (
        <p class="notice bad" role="alert">
          {error.message}
        </p>
      )}
      {data === undefined ? !error && <p class="soft">Loading…</p> : children(data)}
    </>
  );
}

/**
 * A table. Prefix a column's title with '#' to align it as numbers. On a narrow screen, each row becomes a card of
 * labelled cells.
 */
export function Table({
  label,
  columns,
  children,
}: {
  label: string;
  columns: readonly string[];
  children: ComponentChildren;
}) {
  const body = useRef<HTMLTableSectionElement>(null);
  useLayoutEffect(() => {
    for (const row of body.current?.rows ?? [])
      for (const cell of row.cells) cell.dataset.label = columns[cell.cellIndex].replace('#', '');
  });
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: A region that scrolls needs the focus.
    <section class="table" aria-label={label} tabIndex={0}>
      <table>
        <thead>
          <tr>
            {columns.map((title) => (
              <th key={title} scope="col" class={title.startsWith('#') ? 'number' : undefined}>
                {title.replace('#', '')}
              </th>
            ))}
          </tr>
        </thead>
        <tbody ref={body}>{children}</tbody>
      </table>
    </section>
  );
}

export function Facts({ of }: { of: Readonly<Record<string, ComponentChildren>> }) {
  const known = Object.entries(of).filter(([, value]) => value !== undefined);
  return (
    <dl class="facts">
      {known.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Time({ of }: { of: number }) {
  return <time title={dateTime(of)}>{relative(of)}</time>;
}

/** A colored label. Its text must be understandable without the color. */
export function Badge({
  tone,
  children,
}: {
  tone: 'good' | 'bad' | 'warn' | 'busy' | 'plain';
  children: ComponentChildren;
}) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export function Preview({ of }: { of: Shown }) {
  return (
    <code class="preview">
      {of.type === 'binary' && 'binary '}
      {of.text}
      {of.fullBytes !== undefined && '…'}
    </code>
  );
}

export function Value({ of: { text, type, fullBytes } }: { of: Shown }) {
  return (
    <>
      {type === 'binary' && <p class="soft">Binary data, in hexadecimal digits.</p>}
      <pre>{text}</pre>
      {fullBytes !== undefined && <p class="soft">This is only the beginning of {bytes(fullBytes)}.</p>}
    </>
  );
}

export function Field(props: {
  label: string;
  name: string;
  value?: string | undefined;
  type?: 'text' | 'search' | 'number' | 'datetime-local' | 'area';
  required?: boolean;
}) {
  const { label, name, value = '', type = 'text', required } = props;
  const id = useId();
  // Keep the initial value as the default, so that rendering again after a poll does not overwrite the user's input.
  const common = { id, name, required, defaultValue: useState(value)[0], spellcheck: false };
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {type === 'area' ? (
        <textarea {...common} rows={8} />
      ) : (
        <input {...common} type={type as 'text'} autocomplete="off" />
      )}
    </div>
  );
}

export type Fields = Readonly<Record<string, string>>;

/** Returns a listener for the submission of a form. */
export function onFields(use: (fields: Fields) => void) {
  return (event: Event): void => {
    event.preventDefault();
    use(Object.fromEntries(new FormData(event.currentTarget as HTMLFormElement)) as Fields);
  };
}

interface ActionProps {
  label: string;
  /** The role that the action requires. Users with a lower role see no button. The server checks the role too. */
  needs: Role;
  /** If set, the user must confirm the action in a dialog, which shows this question and `children`. */
  question?: string | undefined;
  isDestructive?: boolean;
  /** Resolves to a message that says what has happened. */
  run(fields: Fields): Promise<string>;
  children?: ComponentChildren;
}

export function Action({ label, needs, question, isDestructive, run, children }: ActionProps) {
  const { overview, notify } = useContext(Shell);
  const [isAsking, setAsking] = useState(false);
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState('');
  const dialog = useRef<HTMLDialogElement>(null);
  const id = useId();
  useEffect(() => dialog.current?.showModal(), [isAsking]);
  if (!hasRole(overview.role, needs)) return null;
  const start = async (fields: Fields): Promise<void> => {
    if (isBusy) return;
    setBusy(true);
    try {
      notify(await run(fields));
      dialog.current?.close();
    } catch (thrown) {
      const { message } = thrown as CallError;
      if (dialog.current) setError(message);
      else notify(message, true);
    }
    setBusy(false);
  };
  const onClose = (): void => {
    setAsking(false);
    setError('');
  };
  return (
    <>
      <button
        type="button"
        aria-busy={isBusy}
        // The second click of a double click is ignored, because the page may already show the result of the first.
        onClick={({ detail }) => detail < 2 && (question === undefined ? start({}) : setAsking(true))}
      >
        {label}
        {question !== undefined && '…'}
      </button>
      {isAsking && (
        <dialog ref={dialog} aria-labelledby={id} onClose={onClose}>
          <form onSubmit={onFields(start)}>
            <h2 id={id}>{question}</h2>
            {children}
            {error && (
              <p class="notice bad" role="alert">
                {error}
              </p>
            )}
            <div class="actions">
              <button type="button" onClick={() => dialog.current?.close()}>
                Go back
              </button>
              <button type="submit" aria-busy={isBusy} class={isDestructive ? 'destructive' : 'primary'}>
                {label}
              </button>
            </div>
          </form>
        </dialog>
      )}
    </>
  );
}
