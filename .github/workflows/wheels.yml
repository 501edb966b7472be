# Builds the wheels of a release, by the command that CONTRIBUTING.md names, on the oldest Linux that they are for.
name: wheels
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  wheels:
    strategy:
      matrix:
        include:
          - { machine: ubuntu-24.04, processor: x86_64 }
          - { machine: ubuntu-24.04-arm, processor: aarch64 }
    runs-on: ${{ matrix.machine }}
    container: quay.io/pypa/manylinux_2_28_${{ matrix.processor }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: make wheels
      - uses: actions/upload-artifact@v4
        with:
          name: wheels-${{ matrix.processor }}
          path: dist/*.whl
          if-no-files-found: error
