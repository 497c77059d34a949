export type { Redact } from '../cluster/http-options.ts';
export type { Role } from '../cluster/http-roles.ts';
export { type ConsoleHandler, type ConsoleOptions, createConsole } from './create-console.ts';
