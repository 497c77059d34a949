// only in interop: it needs PostgreSQL
// time limit: 240 s
import { test } from 'uvu';
import { testSuiteOn } from './queue-suite.ts';

testSuiteOn('PostgreSQL');

test.run();
