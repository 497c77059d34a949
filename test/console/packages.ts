// Loads the packages that the tests of the console install. The build runs without them, and takes their types
// as `any`. types.test.ts checks this folder again with its tsconfig.json, which finds the real types.
// biome-ignore-all lint/suspicious/noTsIgnore: The imports are errors in only one of the two compilations.
import { createRequire } from 'node:module';
import { join } from 'node:path';
// @ts-ignore
import type express from 'express';
// @ts-ignore
import type { FastifyReply, FastifyRequest, fastify } from 'fastify';
// @ts-ignore
import type { Context, Hono } from 'hono';
// @ts-ignore
import type { Browser, ConsoleMessage, chromium, Locator, Page, Request, Route } from 'playwright-core';
import { cacheOf } from '../tools/installing.ts';

export type { Browser, ConsoleMessage, Context, FastifyReply, FastifyRequest, Locator, Page, Request, Route };

const load = (set: string, name: string) => createRequire(join(cacheOf(set), 'package.json'))(name);

export const loadExpress = (): typeof express => load('frameworks', 'express');
export const loadFastify = (): typeof fastify => load('frameworks', 'fastify');
export const loadHono = (): typeof Hono => load('frameworks', 'hono').Hono;
export const loadChromium = (): typeof chromium => load('browser', 'playwright-core').chromium;
export const loadAxeSource = (): string => load('browser', 'axe-core').source;
