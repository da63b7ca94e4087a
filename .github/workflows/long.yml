name: Long targets

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        target: [long, compat, constant-time, soak, fuzz]
    uses: ./.github/workflows/run.yml
    with:
      prepare: --long
      command: make ${{ matrix.target }}
      artifact: ${{ matrix.target }}
      path: |
        target/test-times
        target/constant-time/*.log
        target/fuzz/*.log
        target/fuzz/*-crash-*
        target/fuzz/*-timeout-*
        target/fuzz/*-oom-*
