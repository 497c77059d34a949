// The roles of the option `http`. The web console's page shares this file with the server, so it imports nothing.

/** 'view' changes nothing, 'operate' manages jobs and produces records, and 'administer' may do everything. */
export type Role = 'view' | 'operate' | 'administer';

export const ROLES: readonly Role[] = ['view', 'operate', 'administer'];

export const hasRole = (role: Role, needed: Role): boolean => ROLES.indexOf(role) >= ROLES.indexOf(needed);
