// The CommonJS wrapper for require('tidemark') and the other entry points. The build puts a copy of this file beside
// each entry point's ES module, and the copy NAME.cjs loads NAME.js.
//
// Jest runs tests in a VM context whose require() and import() cannot load ES modules. So this file uses the require()
// of the process's main context instead.
const { runInThisContext } = require('node:vm');

const { createRequire } = runInThisContext('process').getBuiltinModule('node:module');
module.exports = createRequire(__filename)(__filename.replace(/cjs$/, 'js'));
