import { render } from 'preact';
import { useContext, useEffect, useRef, useState } from 'preact/hooks';
import type { ShownProblem } from '../calls.ts';
import { CLUSTER_VIEWS, ClusterSummary } from './cluster.tsx';
import { dateTime, localZone, plural } from './format.ts';
import { JobView } from './job.tsx';
import { Badge, Shell, Title } from './parts.tsx';
import { QueueTable, QueueView } from './queue.tsx';
import { currentRoute, href, type Route, useRoute } from './route.ts';
import { useCall } from './server.ts';

const NOTICE_MS = 8_000;
const MAX_PROBLEMS = 5;
const SEVERITY_TONES = { critical: 'bad', major: 'warn', minor: 'plain' } as const;
const FIRST_JOB = `const emails = await openQueue('emails', { dataDir: './data' });
emails.process(async (job) => console.log(job.value));
await emails.send({ to: 'ada@example.org' });`;

/**
 * A message about the result of an action. It is shown only in the view where the action finished, so that the user
 * does not think it is about another job.
 */
interface Notice {
  readonly text: string;
  readonly isError: boolean | undefined;
  readonly view: string;
}

function App() {
  const route = useRoute();
  const { data: overview, error, loadedAt } = useCall('overview', {});
  const [notice, setNotice] = useState<Notice>();
  const main = useRef<HTMLElement>(null);
  const version = useRef<string>(undefined);
  const view = href(route.path);
  const firstView = useRef(view);
  version.current ??= overview?.version;
  useEffect(() => {
    const timer = notice?.isError ? undefined : setTimeout(() => setNotice(undefined), NOTICE_MS);
    return () => clearTimeout(timer);
  }, [notice]);
  useEffect(() => {
    // Navigation removes the link that had the focus, so move the focus to the new view for keyboard users.
    if (view !== firstView.current) main.current?.focus({ preventScroll: true });
    firstView.current = '';
    scrollTo(0, 0);
    setNotice((last) => (last?.view === view ? last : undefined));
  }, [view]);
  // The route is read again, because the action may have opened another view, such as that of a new job.
  const notify = (text: string, isError?: boolean) =>
    setNotice({ text, isError, view: href(currentRoute().path) });
  const sections = ['', ...(overview?.hasCluster ? Object.keys(CLUSTER_VIEWS) : [])];
  const current = route.path[0] === 'queues' ? '' : (route.path[0] ?? '');
  return (
    <>
      <header>
        <a class="brand" href="#/">
          Tidemark
        </a>
        <nav aria-label="Sections">
          {sections.map((name) => (
            <a key={name} href={href([name])} aria-current={name === current ? 'page' : undefined}>
              {name || 'overview'}
            </a>
          ))}
        </nav>
        {overview?.role === 'view' && (
          <span class="soft" title="The option role of the console allows changes.">
            Read-only
          </span>
        )}
      </header>
      <main ref={main} tabIndex={-1}>
        {error && (
          <p class="notice bad" role="alert">
            {error.message} {loadedAt !== undefined && `What you see is from ${dateTime(loadedAt)}.`}
          </p>
        )}
        {overview && overview.version !== version.current && (
          <p class="notice">The server has another version of this page. Reload it.</p>
        )}
        {overview ? (
          <Shell.Provider value={{ overview, notify }}>
            <View key={view} {...route} />
          </Shell.Provider>
        ) : (
          <h1>{error ? 'Not connected' : 'Loading…'}</h1>
        )}
        <div class="toast" role="status">
          {notice?.view === view && (
            <p class={`notice ${notice.isError ? 'bad' : ''}`}>
              {notice.text}{' '}
              <button type="button" onClick={() => setNotice(undefined)}>
                Dismiss
              </button>
            </p>
          )}
        </div>
      </main>
      <footer class="soft">Times are in {localZone()}.</footer>
    </>
  );
}

function View({ path, query }: Route) {
  const [section, name, id] = path;
  const { hasCluster } = useContext(Shell).overview;
  if (section === undefined || (section === 'queues' && name === undefined)) return <Home />;
  if (section === 'queues')
    return id === undefined ? <QueueView queue={name} query={query} /> : <JobView queue={name} id={id} />;
  const Other = hasCluster && Object.hasOwn(CLUSTER_VIEWS, section) ? CLUSTER_VIEWS[section] : undefined;
  return Other ? (
    <Other path={path.slice(1)} query={query} />
  ) : (
    <Title text="There is no such view" above={[['Overview', '#/']]} />
  );
}

function Home() {
  const { queues, problems, hasCluster } = useContext(Shell).overview;
  const firstSteps = (
    <section class="card">
      <h2>Send your first job</h2>
      <p>
        Queues and topics appear here as soon as they exist. In a process that has the same data directory:
      </p>
      <pre>{FIRST_JOB}</pre>
    </section>
  );
  return (
    <>
      <Title
        text={
          problems.length === 0
            ? 'Nothing needs attention'
            : `${plural(problems.length, 'thing')} need${problems.length === 1 ? 's' : ''} attention`
        }
      />
      {problems.length > 0 && <Problems of={problems.slice(0, MAX_PROBLEMS)} />}
      {problems.length > MAX_PROBLEMS && (
        <details>
          <summary>{problems.length - MAX_PROBLEMS} more</summary>
          <Problems of={problems.slice(MAX_PROBLEMS)} />
        </details>
      )}
      {queues.length > 0 && <QueueTable queues={queues} />}
      {hasCluster ? (
        <ClusterSummary ifEmpty={queues.length === 0 && firstSteps} />
      ) : (
        queues.length === 0 && firstSteps
      )}
    </>
  );
}

function Problems({ of }: { of: readonly ShownProblem[] }) {
  return (
    <ul class="problems">
      {of.map(({ severity, text, path, query }, index) => (
        <li key={index} class={SEVERITY_TONES[severity]}>
          <Badge tone={SEVERITY_TONES[severity]}>{severity}</Badge> <a href={href(path, query)}>{text}</a>
        </li>
      ))}
    </ul>
  );
}

render(<App />, document.body);
