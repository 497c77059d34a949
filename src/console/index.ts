export type { Role } from './calls.ts';
export { type ConsoleHandler, type ConsoleOptions, createConsole } from './create-console.ts';
export type { Redact } from './http-options.ts';
