name: Soak

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    strategy:
      fail-fast: false
      matrix:
        command:
          - npm run soak -- --minutes 60
          # CI runs only samples of the longest sweeps.
          - JOBS=1000000 npm test -- --full
          - npm run interop
          - npm run sim -- --planted
          - npm run chaos -- --queue --planted
    runs-on: ubuntu-latest
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 24
          cache: npm
      - run: sudo apt-get update && sudo apt-get install -y redis-server postgresql
      - run: npm ci
      - run: ${{ matrix.command }}
