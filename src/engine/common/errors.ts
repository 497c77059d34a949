import { inspect } from 'node:util';
import { isNativeError } from 'node:util/types';
import { didYouMean } from './did-you-mean.ts';

/**
 * All error codes. `kafka` is the error's number in Kafka's protocol, or -1 (UNKNOWN_SERVER_ERROR) if it has no number
 * of its own. `retriable` means that the same call may succeed later.
 */
export const errorCodes = {
  NONE: { kafka: 0, retriable: false },
  OFFSET_OUT_OF_RANGE: { kafka: 1, retriable: false },
  CORRUPT_MESSAGE: { kafka: 2, retriable: true },
  UNKNOWN_TOPIC_OR_PARTITION: { kafka: 3, retriable: true },
  LEADER_NOT_AVAILABLE: { kafka: 5, retriable: true },
  NOT_LEADER_OR_FOLLOWER: { kafka: 6, retriable: true },
  REQUEST_TIMED_OUT: { kafka: 7, retriable: true },
  MESSAGE_TOO_LARGE: { kafka: 10, retriable: false },
  OFFSET_METADATA_TOO_LARGE: { kafka: 12, retriable: false },
  COORDINATOR_LOAD_IN_PROGRESS: { kafka: 14, retriable: true },
  COORDINATOR_NOT_AVAILABLE: { kafka: 15, retriable: true },
  NOT_COORDINATOR: { kafka: 16, retriable: true },
  INVALID_TOPIC_EXCEPTION: { kafka: 17, retriable: false },
  NOT_ENOUGH_REPLICAS: { kafka: 19, retriable: true },
  NOT_ENOUGH_REPLICAS_AFTER_APPEND: { kafka: 20, retriable: true },
  INVALID_REQUIRED_ACKS: { kafka: 21, retriable: false },
  ILLEGAL_GENERATION: { kafka: 22, retriable: false },
  INCONSISTENT_GROUP_PROTOCOL: { kafka: 23, retriable: false },
  INVALID_GROUP_ID: { kafka: 24, retriable: false },
  UNKNOWN_MEMBER_ID: { kafka: 25, retriable: false },
  INVALID_SESSION_TIMEOUT: { kafka: 26, retriable: false },
  REBALANCE_IN_PROGRESS: { kafka: 27, retriable: false },
  INVALID_TIMESTAMP: { kafka: 32, retriable: false },
  TOPIC_ALREADY_EXISTS: { kafka: 36, retriable: false },
  INVALID_PARTITIONS: { kafka: 37, retriable: false },
  INVALID_REPLICATION_FACTOR: { kafka: 38, retriable: false },
  INVALID_REPLICA_ASSIGNMENT: { kafka: 39, retriable: false },
  INVALID_CONFIG: { kafka: 40, retriable: false },
  NOT_CONTROLLER: { kafka: 41, retriable: true },
  UNSUPPORTED_SASL_MECHANISM: { kafka: 33, retriable: false },
  ILLEGAL_SASL_STATE: { kafka: 34, retriable: false },
  UNSUPPORTED_FOR_MESSAGE_FORMAT: { kafka: 43, retriable: false },
  POLICY_VIOLATION: { kafka: 44, retriable: false },
  OUT_OF_ORDER_SEQUENCE_NUMBER: { kafka: 45, retriable: false },
  DUPLICATE_SEQUENCE_NUMBER: { kafka: 46, retriable: false },
  INVALID_PRODUCER_EPOCH: { kafka: 47, retriable: false },
  INVALID_TXN_STATE: { kafka: 48, retriable: false },
  INVALID_PRODUCER_ID_MAPPING: { kafka: 49, retriable: false },
  INVALID_TRANSACTION_TIMEOUT: { kafka: 50, retriable: false },
  CONCURRENT_TRANSACTIONS: { kafka: 51, retriable: true },
  TRANSACTION_COORDINATOR_FENCED: { kafka: 52, retriable: false },
  SECURITY_DISABLED: { kafka: 54, retriable: false },
  OPERATION_NOT_ATTEMPTED: { kafka: 55, retriable: false },
  KAFKA_STORAGE_ERROR: { kafka: 56, retriable: true },
  SASL_AUTHENTICATION_FAILED: { kafka: 58, retriable: false },
  UNKNOWN_PRODUCER_ID: { kafka: 59, retriable: false },
  REASSIGNMENT_IN_PROGRESS: { kafka: 60, retriable: true },
  NON_EMPTY_GROUP: { kafka: 68, retriable: false },
  GROUP_ID_NOT_FOUND: { kafka: 69, retriable: false },
  FETCH_SESSION_ID_NOT_FOUND: { kafka: 70, retriable: true },
  INVALID_FETCH_SESSION_EPOCH: { kafka: 71, retriable: true },
  TOPIC_DELETION_DISABLED: { kafka: 73, retriable: false },
  FENCED_LEADER_EPOCH: { kafka: 74, retriable: true },
  UNKNOWN_LEADER_EPOCH: { kafka: 75, retriable: true },
  UNSUPPORTED_COMPRESSION_TYPE: { kafka: 76, retriable: false },
  STALE_BROKER_EPOCH: { kafka: 77, retriable: false },
  MEMBER_ID_REQUIRED: { kafka: 79, retriable: false },
  PREFERRED_LEADER_NOT_AVAILABLE: { kafka: 80, retriable: true },
  GROUP_MAX_SIZE_REACHED: { kafka: 81, retriable: false },
  FENCED_INSTANCE_ID: { kafka: 82, retriable: false },
  ELIGIBLE_LEADERS_NOT_AVAILABLE: { kafka: 83, retriable: true },
  ELECTION_NOT_NEEDED: { kafka: 84, retriable: true },
  NO_REASSIGNMENT_IN_PROGRESS: { kafka: 85, retriable: false },
  GROUP_SUBSCRIBED_TO_TOPIC: { kafka: 86, retriable: false },
  INVALID_RECORD: { kafka: 87, retriable: false },
  UNSTABLE_OFFSET_COMMIT: { kafka: 88, retriable: true },
  PRODUCER_FENCED: { kafka: 90, retriable: false },
  RESOURCE_NOT_FOUND: { kafka: 91, retriable: false },
  DUPLICATE_RESOURCE: { kafka: 92, retriable: false },
  UNACCEPTABLE_CREDENTIAL: { kafka: 93, retriable: false },
  INVALID_UPDATE_VERSION: { kafka: 95, retriable: false },
  UNKNOWN_TOPIC_ID: { kafka: 100, retriable: true },
  DUPLICATE_BROKER_REGISTRATION: { kafka: 101, retriable: false },
  BROKER_ID_NOT_REGISTERED: { kafka: 102, retriable: false },
  TRANSACTIONAL_ID_NOT_FOUND: { kafka: 105, retriable: false },
  INELIGIBLE_REPLICA: { kafka: 107, retriable: false },
  FENCED_MEMBER_EPOCH: { kafka: 110, retriable: false },
  UNRELEASED_INSTANCE_ID: { kafka: 111, retriable: false },
  UNSUPPORTED_ASSIGNOR: { kafka: 112, retriable: false },
  STALE_MEMBER_EPOCH: { kafka: 113, retriable: false },
  TRANSACTION_ABORTABLE: { kafka: 120, retriable: true },
  INVALID_REGULAR_EXPRESSION: { kafka: 128, retriable: false },
  // Kafka has no errors with the next two names. The numbers are those of INVALID_REQUEST and UNSUPPORTED_VERSION.
  INVALID_ARGUMENT: { kafka: 42, retriable: false },
  UNSUPPORTED: { kafka: 35, retriable: false },
  TOPIC_AUTHORIZATION_FAILED: { kafka: 29, retriable: false },
  GROUP_AUTHORIZATION_FAILED: { kafka: 30, retriable: false },
  CLUSTER_AUTHORIZATION_FAILED: { kafka: 31, retriable: false },
  TRANSACTIONAL_ID_AUTHORIZATION_FAILED: { kafka: 53, retriable: false },
  // Only Tidemark has these errors. Their numbers are far outside Kafka's range, so that they cannot collide.
  JOB_NOT_FOUND: { kafka: 10_000, retriable: false },
  INVALID_JOB_STATE: { kafka: 10_001, retriable: false },
  QUEUE_FULL: { kafka: 10_002, retriable: true },
  UNKNOWN_SERVER_ERROR: { kafka: -1, retriable: false },
  HANDLER_FAILED: { kafka: -1, retriable: false },
  HANDLER_STUCK: { kafka: -1, retriable: false },
  SLOW_CONSUMER: { kafka: -1, retriable: false },
  QUEUE_UNAVAILABLE: { kafka: -1, retriable: true },
  QUEUE_NOT_FOUND: { kafka: -1, retriable: true },
  STORAGE_FAILED: { kafka: -1, retriable: true },
  ACCESS_DENIED: { kafka: -1, retriable: false },
  EVENTS_MISSED: { kafka: -1, retriable: false },
  JOB_EXISTS: { kafka: -1, retriable: false },
  JOB_FAILED: { kafka: -1, retriable: false },
  JOB_CANCELLED: { kafka: -1, retriable: false },
  JOB_EXPIRED: { kafka: -1, retriable: false },
  JOB_MOVED: { kafka: -1, retriable: false },
  JOB_TIMED_OUT: { kafka: -1, retriable: false },
  JOB_STALLED: { kafka: -1, retriable: false },
  INVALID_STEP: { kafka: -1, retriable: false },
  CLOSED: { kafka: -1, retriable: false },
  BROKER_FAILED: { kafka: -1, retriable: true },
  DATA_DIRECTORY_INVALID: { kafka: -1, retriable: false },
  DATA_DIRECTORY_LOCKED: { kafka: -1, retriable: true },
  HOST_UNAVAILABLE: { kafka: -1, retriable: true },
  ADDRESS_UNAVAILABLE: { kafka: -1, retriable: true },
  BUFFER_EXHAUSTED: { kafka: -1, retriable: true },
  RESTART_REQUIRED: { kafka: -1, retriable: false },
} as const;

export type ErrorCode = keyof typeof errorCodes;

const codeByNumber = new Map<number, ErrorCode>();
for (const code of Object.keys(errorCodes) as ErrorCode[]) {
  if (errorCodes[code].kafka >= 0) codeByNumber.set(errorCodes[code].kafka, code);
}

export function errorNumber(code: ErrorCode): number {
  return errorCodes[code].kafka;
}

export function errorCode(number: number): ErrorCode {
  const code = codeByNumber.get(number);
  if (code === undefined) throw new Error(`no error has the number ${number}`);
  return code;
}

/**
 * Maps Kafka's REPLICA_NOT_AVAILABLE and OFFSET_NOT_AVAILABLE to codes that a client handles in the same way.
 */
const similarCodes = new Map<number, ErrorCode>([
  [9, 'NOT_LEADER_OR_FOLLOWER'],
  [78, 'LEADER_NOT_AVAILABLE'],
]);

/** Like errorCode(), for responses of Apache Kafka, which has more errors than the table above. */
export function responseError(number: number): ErrorCode {
  return codeByNumber.get(number) ?? similarCodes.get(number) ?? 'UNKNOWN_SERVER_ERROR';
}

/**
 * Thrown for every operating error that reaches a user. The message says what happened, why, and what to do.
 */
export class TidemarkError extends Error {
  readonly code: ErrorCode;
  /** Whether the same call may succeed later without any change by the caller. */
  readonly retriable: boolean;

  constructor(code: ErrorCode, message: string, options?: { cause?: unknown }) {
    super(message, options);
    this.name = 'TidemarkError';
    this.code = code;
    this.retriable = errorCodes[code].retriable;
  }
}

/**
 * Thrown for a batch that was stored intact but cannot be decoded. Retrying does not help: continue reading
 * at `nextOffset`.
 */
export class UnreadableBatchError extends TidemarkError {
  readonly topic: string;
  readonly partition: number;
  readonly offset: number;
  readonly nextOffset: number;

  constructor(
    code: ErrorCode,
    { topic, partition }: { readonly topic: string; readonly partition: number },
    offset: number,
    nextOffset: number,
    cause: Error,
  ) {
    const message = `The batch at offset ${offset} of partition ${partition} of '${topic}' cannot be decoded: ${cause.message} To skip it, read from offset ${nextOffset}, or give the consumer skipUnreadable: true.`;
    super(code, message, { cause });
    this.topic = topic;
    this.partition = partition;
    this.offset = offset;
    this.nextOffset = nextOffset;
  }
}

/** The object that was closed: the whole cluster, or one thread's connection to it. */
export type Closed = 'cluster' | 'client';

export const CLOSE_ORDER_HINT = 'If handlers use it, close their workers and consumers first.';

const CLOSED_MESSAGES: Readonly<Record<Closed, string>> = {
  cluster: 'The cluster is closed. Start a new one.',
  client: 'The client is closed. Connect again.',
};

export function closedError(what: Closed): TidemarkError {
  return new TidemarkError('CLOSED', `${CLOSED_MESSAGES[what]} ${CLOSE_ORDER_HINT}`);
}

export function closingError(): TidemarkError {
  return new TidemarkError('CLOSED', 'The cluster is closing.');
}

/** Whether a metadata change failed for lack of a quorum, or has an unknown outcome. */
export function isUndecided(error: unknown): boolean {
  return (
    error instanceof TidemarkError && (error.code === 'NOT_CONTROLLER' || error.code === 'REQUEST_TIMED_OUT')
  );
}

/** Returns the error for an argument that breaks a rule, such as 'name must be a string'. */
export function argumentError(rule: string, value: unknown): TidemarkError {
  return new TidemarkError('INVALID_ARGUMENT', `${rule}; got ${show(value)}.`);
}

/** Validates an argument of a public call. `what` names it in the error. */
export function requireInteger(
  what: string,
  value: unknown,
  min: number,
  max = Number.MAX_SAFE_INTEGER,
): number {
  if (typeof value === 'number' && Number.isInteger(value) && value >= min && value <= max) return value;
  const range = max === Number.MAX_SAFE_INTEGER ? `of at least ${min}` : `from ${min} to ${max}`;
  throw argumentError(`${what} must be a whole number ${range}`, value);
}

export function requireOneOf<T>(what: string, value: unknown, allowed: readonly T[]): T {
  if (allowed.includes(value as T)) return value as T;
  throw argumentError(`${what} must be one of ${allowed.map(show).join(', ')}`, value);
}

/**
 * Rejects unknown options, so that a misspelled option is not silently ignored. `hints` maps the name of an unknown
 * option to a message that says what to use instead.
 */
export function requireOptions(
  what: string,
  options: unknown,
  known: readonly string[],
  hints: Readonly<Record<string, string>> = {},
): void {
  if (options === null || typeof options !== 'object' || Array.isArray(options))
    throw argumentError(`${what} must be an object`, options);
  for (const name of Object.keys(options)) {
    if (known.includes(name)) continue;
    const hint = Object.hasOwn(hints, name) ? ` ${hints[name]}` : didYouMean(name, known);
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `${what}: unknown option '${name}'.${hint} Known: ${known.join(', ')}.`,
    );
  }
}

/**
 * Returns [broker id, value] pairs for an option that is an array, or an object keyed by broker id. An array is in the
 * order of `ids`. Without `ids`, its items belong to brokers 1, 2, 3 and so on.
 */
export function byBroker(what: string, values: object, ids?: readonly number[]): [number, unknown][] {
  if (Array.isArray(values)) {
    if (ids !== undefined && values.length !== ids.length)
      throw argumentError(`${what} must have one entry for each of the ${ids.length} brokers`, values);
    return Array.from(values, (value, n) => [ids?.[n] ?? n + 1, value]);
  }
  return Object.entries(values).map(([id, value]) => {
    if (/^[1-9]\d{0,8}$/.test(id)) return [Number(id), value];
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `${what} must have broker ids as keys, such as { 1: 'a', 2: 'b' }; got the key ${show(id)}.`,
    );
  });
}

/** Whether the value is a plain object, even from another realm. Instances such as a Map or a Date are not. */
export function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (value === null || typeof value !== 'object' || Array.isArray(value)) return false;
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** Whether the value is an Error, even from another realm. Jest, for example, gives tests their own Error class. */
export function isError(value: unknown): value is Error {
  return value instanceof Error || isNativeError(value);
}

/**
 * Returns the name and message of a value thrown by user code. It may be anything, and its getters may throw.
 */
export function textOfThrown(thrown: unknown): string {
  try {
    if (isError(thrown)) return `${thrown.name}: ${thrown.message}`;
    return typeof thrown === 'string' ? thrown : inspect(thrown, { breakLength: Infinity });
  } catch {
    return 'something that cannot be shown';
  }
}

/** Like textOfThrown(), without the name. */
export function messageOfThrown(thrown: unknown): string {
  try {
    if (isError(thrown)) return `${thrown.message}`;
  } catch {
    // The getter of `message` threw. textOfThrown() below handles that.
  }
  return textOfThrown(thrown);
}

/** Reports an error of background work as a process warning. An unhandled rejection would crash the application. */
export function reportUnhandled(cause: unknown): void {
  const warning = new Error(`Background work of Tidemark has failed: ${textOfThrown(cause)}`, { cause });
  process.emitWarning(Object.assign(warning, { code: 'BACKGROUND_FAILED', detail: (cause as Error)?.stack }));
}

/** Runs a task that has no caller to throw to, and reports its error or rejection. */
export function runGuarded(task: () => unknown): void {
  try {
    const result = task();
    if (result instanceof Promise) result.catch(reportUnhandled);
  } catch (error) {
    reportUnhandled(error);
  }
}

/** Escapes control characters, which a terminal would interpret. */
export function printable(text: string): string {
  // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what it escapes.
  return text.replace(/[\x00-\x1f\x7f-\x9f]/g, (character) => {
    return `\\x${character.charCodeAt(0).toString(16).padStart(2, '0')}`;
  });
}

/** Formats a value for an error message. The result is short, however large the value is. */
export function show(value: unknown): string {
  if (typeof value === 'string')
    return printable(value.length > 60 ? `'${value.slice(0, 57)}...'` : `'${value}'`);
  if (typeof value === 'bigint') return `${value}n`;
  if (typeof value === 'function') return 'a function';
  if (value === null || typeof value !== 'object') return String(value);
  if (Array.isArray(value)) return value.length === 0 ? 'an empty array' : `an array of ${value.length}`;
  // Parsed JSON may have anything in its field 'constructor'.
  return typeof value.constructor === 'function' ? value.constructor.name : 'an object';
}

/** Throw this from a handler if retrying cannot help. The job or record then fails without another attempt. */
export class UnrecoverableError extends Error {
  override name = 'UnrecoverableError';
}

/**
 * Whether a handler threw an UnrecoverableError or a subclass of it. The class may also come from BullMQ, or from
 * another copy of this package.
 */
export function isUnrecoverable(thrown: unknown): boolean {
  try {
    return isError(thrown) && isOfClass(thrown, UnrecoverableError, 'UnrecoverableError');
  } catch {
    return false;
  }
}

/** Like `instanceof`, but also accepts a class of the same name, which may come from another realm or package. */
export function isOfClass(error: Error, wanted: unknown, name: string): boolean {
  for (let type = error.constructor; type; type = Object.getPrototypeOf(type))
    if (type === wanted || type.name === name) return true;
  return error.name === name;
}
