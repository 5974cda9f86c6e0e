name: Nightly

on:
  schedule:
    - cron: '17 3 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v5
        with:
          # The compatibility tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - uses: mamba-org/setup-micromamba@v2
      # The soak installs system packages and creates network namespaces, so it runs as root. Exit code 3 says that
      # this runner lacks something for a test, which the table names.
      - run: sudo --preserve-env env "PATH=$PATH" npm run soak -- --minutes 300 || test $? = 3
      # Commit these files, so that every run fails until the fix.
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: violations
          path: test/violations
          if-no-files-found: ignore

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: npm audit --omit dev
