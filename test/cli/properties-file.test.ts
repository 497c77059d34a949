import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { parsePropertiesFile } from '../../src/cli/properties-file.ts';

test("a properties file has Java's comments, separators, continuations and escapes", () => {
  const lines = [
    '# a comment does not continue \\',
    'a=1',
    '  ! another comment',
    '',
    'b : 2 ',
    'c 3',
    'd=x=y#z',
    'e=one,\\',
    '    #two',
    'f=C:\\\\data\\\\',
    'g\\:h=\\u00e9\\tz',
    'empty=',
    'a=last\\',
  ];
  const expected = {
    a: 'last',
    b: '2',
    c: '3',
    d: 'x=y#z',
    e: 'one,#two',
    f: 'C:\\data\\',
    'g:h': 'é\tz',
    empty: '',
  };
  for (const newline of ['\n', '\r\n']) assert.equal(parsePropertiesFile(lines.join(newline)), expected);
});

test.run();
