#!/usr/bin/env node
// This empty program stands in for node-gyp in a checkout, so that `npm ci` needs no compiler.
//
// The install script of lz4 builds an addon, but tests and benchmarks use only its JavaScript codec. npm 11
// skips the script, as `allowScripts` in package.json says. npm 10 runs it, and finds this program first.
