// only in interop: it needs Redis
// time limit: 240 s
import { test } from 'uvu';
import { testSuiteOn } from './queue-suite.ts';

testSuiteOn('Redis');

test.run();
