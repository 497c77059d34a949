// Simulates the system's limit on threads. The real limit counts all processes of a user, and does not apply to root.
import { setEnvironmentData } from 'node:worker_threads';

/** While `run` runs, `new Worker()` throws what it throws at the system's limit on threads. */
export async function withoutThreads<T>(run: () => Promise<T>): Promise<T> {
  const failing = (): never => {
    throw Object.assign(new Error('EAGAIN'), { code: 'ERR_WORKER_INIT_FAILED' });
  };
  // The constructor copies the environment data, and so calls this getter.
  setEnvironmentData('limit', Object.defineProperty({}, 'threads', { get: failing, enumerable: true }));
  try {
    return await run();
  } finally {
    setEnvironmentData('limit', undefined as never);
  }
}
