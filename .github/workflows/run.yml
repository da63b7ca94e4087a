# Runs one of the repository's commands on Debian 12. The other workflows only say which, and when.
name: Run a command

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      prepare:
        description: The argument of .ci/prepare
        type: string
        default: ""
      artifact:
        description: The name under which the files at `path` are kept
        type: string
        required: true
      path:
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    container:
      image: rust:1-bookworm
      # Tests mount file systems, read the memory of nodes and start containers.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # `make compat` builds the releases from their commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/prepare ${{ inputs.prepare }}
      - run: ${{ inputs.command }}
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: ${{ inputs.artifact }}
          path: ${{ inputs.path }}
          if-no-files-found: ignore
