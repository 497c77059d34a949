// only in interop: it needs Redis
// time limit: 240 s
// more tests in: test/queue/suite
import { test } from 'uvu';
import { testSuiteOn } from './queue-suite.ts';

testSuiteOn('Redis');

test.run();
