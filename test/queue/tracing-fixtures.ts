// Records the spans of this process.
import { context, propagation, trace } from '@opentelemetry/api';
import {
  InMemorySpanExporter,
  NodeTracerProvider,
  type ReadableSpan,
  SimpleSpanProcessor,
} from '@opentelemetry/sdk-trace-node';
import { sleep, until } from './time.ts';

const exporter = new InMemorySpanExporter();

export function register(): void {
  new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
}

export function unregister(): void {
  for (const api of [trace, context, propagation]) api.disable();
}

/** Waits until `count` spans with this name have ended. */
export async function spansOf(name: string, count = 1): Promise<ReadableSpan[]> {
  const found = () => exporter.getFinishedSpans().filter((span) => span.name === name);
  await until(`there are ${count} spans '${name}'`, () => found().length === count);
  return found();
}

export function inSpan<T>(name: string, run: () => T): T {
  return trace.getTracer('test').startActiveSpan(name, (span) => {
    span.end();
    return run();
  });
}

export function withBaggage<T>(user: string, run: () => T): T {
  const baggage = propagation.createBaggage({ user: { value: user } });
  return context.with(propagation.setBaggage(context.active(), baggage), run);
}

/** A handler that returns what it sees of the trace. */
export async function activeTrace() {
  await sleep(0);
  const { traceId, traceState } = trace.getActiveSpan()?.spanContext() ?? {};
  const user = propagation.getActiveBaggage()?.getEntry('user')?.value;
  return { traceId: traceId ?? null, state: traceState?.serialize() ?? null, user: user ?? null };
}

export const idOf = (span: ReadableSpan): string => span.spanContext().spanId;
