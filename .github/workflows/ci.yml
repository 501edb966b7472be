# Runs the stages of .ci/run side by side, each on a machine of its own.
name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  stage:
    name: ${{ matrix.stage }}
    strategy:
      fail-fast: false
      matrix:
        stage: [build alone quick, real, client, lint, simulator, bugs, virtual]
    runs-on: ubuntu-24.04
    # Some tests need root, and the programs that .ci/run installs have their Debian names.
    container: python:3.14-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
      - uses: actions/cache@v4
        with:
          path: ~/.cache/dynafast
          key: compiled-${{ matrix.stage }}-${{ hashFiles('_ext/**', 'bench/_ext/**', 'tests/bugs/**', 'setup.py', 'tests/upgrade/releases.py') }}
          restore-keys: compiled-${{ matrix.stage }}-
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.stage == 'real' || matrix.stage == 'client'
        with:
          init-shell: none
      - run: .ci/run ${{ matrix.stage }}
