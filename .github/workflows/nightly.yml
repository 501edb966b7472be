# Runs the simulator on fresh seeds and schedules. Those of .ci/run are fixed, so that a change fails only by its own fault.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  soak:
    runs-on: ubuntu-24.04
    container: python:3.14-bookworm
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v4
      - run: make soak MINUTES=60
      - run: .venv/bin/dynafast sim --explore --minutes 15
        if: ${{ !cancelled() }}
      - run: make test-reach
        if: ${{ !cancelled() }}
      - run: make build && LEAK_OPERATIONS=1000000 .venv/bin/python -m pytest tests/ext -k leak_nothing
        if: ${{ !cancelled() }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: failing-seeds
          path: build/soak/failing-seeds.txt
          if-no-files-found: ignore
