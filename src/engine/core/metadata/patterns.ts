// The valid forms of ids and texts, both in commands and in logs read from disk.

export const CLUSTER_ID = /^[\w-]{1,64}$/;
/** 16 bytes as base64url. */
export const UUID = /^[\w-]{22}$/;
export const RACK = /^\P{Cc}{1,255}$/u;
export const USER_NAME = /^\P{Cc}{1,255}$/u;
export const BROKER_ID_MAX = 2 ** 31 - 1;
