name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build the latest release from its commit.
          fetch-depth: 0
          persist-credentials: false

      # The scripts install the tools that the runner lacks from conda-forge.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none

      # Holds RocksDB, the released binary and the tools. The scripts replace outdated entries, so an older cache helps too.
      - uses: actions/cache@v6
        with:
          path: ~/.cache/raftq
          key: raftq-ubuntu-24.04-${{ hashFiles('Cargo.lock', 'scripts/lib/*', '**/requirements*.txt', '**/package-lock.json') }}
          restore-keys: raftq-ubuntu-24.04-

      - run: scripts/test --all
