// The roles of the option `http`. This file must import nothing, because the console's browser code uses it too.

/** 'view' changes nothing, 'operate' manages jobs and produces records, and 'administer' may do everything. */
export type Role = 'view' | 'operate' | 'administer';

export const ROLES: readonly Role[] = ['view', 'operate', 'administer'];

export const hasRole = (role: Role, needed: Role): boolean => ROLES.indexOf(role) >= ROLES.indexOf(needed);
