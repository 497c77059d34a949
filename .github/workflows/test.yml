name: Test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
        node: [20, 24]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: ${{ matrix.node }}
          cache: npm
      - run: npm ci
      - run: npm run lint && npm test -- tidy.test
        if: runner.os == 'Linux'
      - run: node test/tools/check-production.mjs
        if: runner.os == 'Linux'
      - run: node test/tools/check-runtimes.mjs
        if: runner.os == 'Linux'
      - run: npm test
      - run: npm run bench -- --quick --only cluster.acksAll

  # Arm reorders memory accesses that x86 does not, so this job tests the ring's fence.
  arm:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 24
          cache: npm
      - run: npm ci
      - run: npm test -- sharedarraybuffer-utils threads/shared-memory
      - run: npm run chaos -- --seconds 60
