// For require('tidemark') and the other entry points: the package has a copy of this file beside each of
// its ES modules, and each copy loads the module of its own name. Jest runs tests in a context of its own,
// whose require() and import() load no ES modules. The process can, so the package is loaded there.
const { runInThisContext } = require('node:vm');

const { createRequire } = runInThisContext('process').getBuiltinModule('node:module');
module.exports = createRequire(__filename)(__filename.replace(/cjs$/, 'js'));
