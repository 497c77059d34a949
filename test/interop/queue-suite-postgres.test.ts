// only in interop: it needs PostgreSQL
// time limit: 240 s
// more tests in: test/queue/suite
import { test } from 'uvu';
import { testSuiteOn } from './queue-suite.ts';

testSuiteOn('PostgreSQL');

test.run();
